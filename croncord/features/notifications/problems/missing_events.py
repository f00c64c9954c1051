"""The events that channels with the style `events` lack."""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.notifications.incidents import (
    ENDED_BY,
    incident_key,
    is_routine,
    problem_key,
    reported_problems,
)
from croncord.domain.notifications.model import AlertState, Notification, Outage
from croncord.domain.notifications.routing import alert_kind
from croncord.domain.notifications.sla_deadline import deadline
from croncord.domain.runs.record import run_id
from croncord.errors import ScheduleError
from croncord.features.notifications.problems.findings import Finding, Findings, is_of_whole_host
from croncord.features.notifications.problems.scope import Scope
from croncord.service.problems.kinds import end_summary
from croncord.service.problems.of_jobs import has_alert_of_its_own
from croncord.service.problems.problem import Problem, channel_alert
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.failures.giving_up import was_given_up
from croncord.state.notifications.alerts import DETAIL_CHARACTERS, result_notification
from croncord.state.notifications.incidents import (
    has_ended,
    queued_alerts,
    records_alerts,
    standing_alerts,
)
from croncord.state.notifications.outbox import (
    ALERTED,
    INCIDENTS,
    PENDING_MAX,
    problem_start,
)
from croncord.state.notifications.reports import MissedAlert, ProblemMessage
from croncord.state.notifications.timed_alerts import overdue_notification
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState

UNTRIED_MAX: Final = 20
"""Per channel. Missing events can wait, so they leave room for the alerts of new problems."""


class QueueSpace:
    """Counts how many more events each channel can take in one report."""

    def __init__(self, state: ClusterState) -> None:
        lanes = {name: state.deliveries.alerts(name) for name in state.deliveries.channels()}
        self._queued = Counter({name: len(lane) for name, lane in lanes.items()})
        self._untried = Counter(
            it.channel for lane in lanes.values() for it in lane if not it.tries
        )
        # They must not fill the queue, because each alert that it drops is missing again.
        self._share = max(UNTRIED_MAX, PENDING_MAX // 2 // max(1, len(state.channels)))

    def is_full(self, channel: str) -> bool:
        return self._queued[channel] >= self._share or self._untried[channel] >= UNTRIED_MAX

    def take(self, channel: str) -> None:
        self._queued[channel] += 1
        self._untried[channel] += 1


class _Gaps:
    """Collects the alerts that channels have neither received nor in their queues."""

    def __init__(self, state: ClusterState, space: QueueSpace, now: datetime) -> None:
        self.missing: list[MissedAlert] = []
        self._space = space
        self._now = now
        self._listening = {it for it in state.channels if records_alerts(state, it)}
        self._alerted = ALERTED.of(state)
        self._queued = queued_alerts(state)

    def lacking(self, problem: str, channels: Iterable[str]) -> list[str]:
        return [it for it in channels if self._lacks(it, problem) and not self._space.is_full(it)]

    def _lacks(self, channel: str, problem: str) -> bool:
        key = f"{channel}/{problem}"
        return channel in self._listening and key not in self._alerted and key not in self._queued

    def fill(self, problem: str, channels: Iterable[str], alert: Notification) -> None:
        for channel in channels:
            self._space.take(channel)
            self._queued.update(f"{channel}/{key}" for key in reported_problems(alert))
            delivery_id = run_id("cluster", self._now, "open", f"{channel}/{problem}")
            self.missing.append(
                MissedAlert(id=delivery_id, channel=channel, problem=problem, notice=alert)
            )


async def missing_alerts(
    state: ClusterState,
    listed: Mapping[str, Finding],
    findings: Findings,
    space: QueueSpace,
    now: datetime,
) -> list[MissedAlert]:
    """Return an event for each open problem that is routed to a channel which lacks it.

    A failure is described by its newest run. If a job fails again during a `job mute`, the end of
    the mute sends that failure, even if the channel knew the problem.
    """
    standing = {problem_key(it): it for it in standing_alerts(state, now)}
    gaps = _Gaps(state, space, now)
    async for it in paced(listed.values()):
        problem = it.problem
        channels = gaps.lacking(problem.key, it.channels)
        if not channels or not has_alert_of_its_own(state, problem):
            continue
        alert = standing.get(problem.key) or _alert_for(state, _shown(it, listed), findings, now)
        if alert is not None and problem.key in reported_problems(alert):
            others = _others_of_host(problem, listed)
            alert = replace(alert, at=now, open_since=it.since, other_problems=others)
            gaps.fill(problem.key, channels, alert)
    return gaps.missing


def _others_of_host(problem: Problem, listed: Mapping[str, Finding]) -> tuple[str, ...]:
    """Return the other problems for which one alert stands, if a host has lost all adopted entries.

    Alertmanager still gets an alert for each job, with the same `node` label.
    """
    if not is_of_whole_host(problem):
        return ()
    same = (key for key, it in listed.items() if it.problem.cause == problem.cause)
    return tuple(key for key in same if key != problem.key)


def _shown(found: Finding, listed: Mapping[str, Finding]) -> Finding:
    """Describe an automatic pause by the failure that caused it, as its event did."""
    failure = listed.get(f"failure/{found.problem.job_id}")
    if found.problem.kind == "auto_pause" and failure and not failure.problem.is_silent:
        return failure
    return found


def _alert_for(
    state: ClusterState, found: Finding, findings: Findings, now: datetime
) -> Notification | None:
    """Describe a problem as its event did. Return None if it has just ended, or is not due yet."""
    problem = found.problem
    job = state.jobs.get(problem.job_id)
    if job is None:
        return channel_alert(problem, now)
    if job.id in LATE_REPORTS.of(state):  # its held notifications follow the reports
        return None
    plain = Notification(kind="failure", at=now, job_id=job.id, job=job.name, failures=job.failures)
    match problem.kind:
        case "failure":
            return findings.alert_for(state, found, now) or _without_record(state, problem, plain)
        case "auto_pause":
            return replace(plain, is_paused=True)
        case "deadline":
            return _deadline_alert(state, job, replace(plain, kind="too_long"))
        case "late":
            return overdue_notification(state, job, now, None)
        case "too_long" if run := state.open_runs.get(problem.run_id):
            return overdue_notification(state, job, now, run)
        case "too_long":  # an external run has no record yet
            return replace(plain, kind="too_long")
    return None


def _without_record(
    state: ClusterState, problem: Problem, plain: Notification
) -> Notification | None:
    """Describe a failure whose run record has been deleted by retention."""
    failure = state.failures.of_run(problem.run_id)
    if failure is None:
        return None
    run = failure.run
    return replace(
        plain,
        kind=alert_kind(run) or "missed",
        run_id=run.id,
        state=str(run.state),
        reason=str(run.reason or ""),
        nominal_time=run.nominal_time,
        exit_code=run.exit_code,
        business_date=failure.business_date,
        work=failure.work.text[:DETAIL_CHARACTERS],
        is_paused=state.jobs[failure.job_id].is_auto_paused,
    )


def _deadline_alert(state: ClusterState, job: Job, plain: Notification) -> Notification | None:
    alert_state = state.watches.get(job.id, AlertState())
    if alert_state.missed_deadline:
        return replace(plain, must_end_by=alert_state.missed_deadline)
    run = next(filter(None, map(state.open_runs.get, alert_state.deadlines)), None)
    if run is None or not job.spec.must_end_by:
        return None
    try:
        at = deadline(job.spec.must_end_by, job.spec.timezone, run.nominal_time)
    except ScheduleError:  # time zone data can differ between nodes; its deadline is then unknown
        return None
    return replace(overdue_notification(state, job, plain.at, run), must_end_by=at)


def closed_alerts(
    state: ClusterState, alerted: Mapping[str, datetime], listed: Container[str], now: datetime
) -> Iterator[tuple[str, datetime]]:
    """Yield the entries of `ALERTED` whose problems have ended, so that a relapse is sent again."""
    standing = {problem_key(it) for it in standing_alerts(state, now)}
    for key, at in alerted.items():
        problem = key.partition("/")[2]
        is_held = problem.partition("/")[2] in LATE_REPORTS.of(state)
        if not (problem in listed or problem in standing or is_held):
            yield key, at


def missing_ends(
    state: ClusterState,
    listed: Container[str],
    space: QueueSpace,
    now: datetime,
    *,
    scope: Scope,
) -> Iterator[ProblemMessage]:
    """Yield an event for each received alert that has ended without one, as in a mute.

    An alert ends when its job leaves the list of problems, even without a success, as when a lost
    run reconnects. If a lost run turns out to have failed after a later run has done its work, the
    end follows its `failure` event at once.
    """
    ended = {
        key: it
        for key, it in scope.entries(INCIDENTS.of(state), state.channels).items()
        if has_ended(state, it, now) and not (it.cluster_problem and problem_key(it) in listed)
    }
    if not ended:
        return
    for it in state.deliveries.values():
        if not is_routine(it.notice):
            ended.pop(f"{it.channel}/{incident_key(it.notice)}", None)
    for key, alert in ended.items():
        channel = key.partition("/")[0]
        if not space.is_full(channel):
            space.take(channel)
            yield ProblemMessage(
                id=run_id("cluster", now, "end", key),
                channel=channel,
                notice=_end_of(state, alert, now),
                incident=key,
            )


def _end_of(state: ClusterState, alert: Notification, now: datetime) -> Notification:
    end = replace(alert, kind=ENDED_BY[alert.kind], at=now, detail="", open_since=None)
    if end.kind == "recovery":
        return _recovery(state, alert, now)
    if alert.outage is not None:
        nodes = tuple(it for it in alert.outage.nodes if it in state.nodes)
        removed = tuple(it for it in alert.outage.nodes if it not in nodes)
        return replace(end, outage=Outage(id=alert.outage.id, nodes=nodes, removed=removed))
    if it := alert.cluster_problem:
        summary = end_summary(it.key, now)
        return replace(end, cluster_problem=replace(it, summary=summary))
    if alert.adoption:
        return replace(end, detail="the alert no longer applies")
    exists = alert.calendar in state.calendars or alert.git_source in SOURCES.of(state)
    return end if exists or end.kind == "on_time" else replace(end, reason="deleted")


def _recovery(state: ClusterState, alert: Notification, now: datetime) -> Notification:
    end = Notification(
        kind="recovery", at=now, job_id=alert.job_id, job=alert.job, since=problem_start(alert)
    )
    job = state.jobs.get(alert.job_id)
    if job is None:
        return replace(end, reason="deleted")
    if was_given_up(state, job.id, problem_start(alert)):
        return replace(end, is_given_up=True)
    for run in reversed(state.recent.get(job.id, ())):
        if run.did_work and (run.finished_at or now) >= alert.at:
            # The newest success may have done other work than the one that repaired the failure.
            recovery = result_notification(state, job, run, now, "recovery")
            return replace(recovery, since=end.since, work="")
    return replace(end, reason="resumed" if alert.is_paused else "closed")
