"""Adds to the open problems what notifications need: their channels, and their causes."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.notifications.incidents import problem_key
from croncord.domain.notifications.late_results import as_notification, is_late_failure
from croncord.domain.notifications.model import (
    MISSING_ENTRIES,
    LateFailures,
    Notification,
    ProblemChange,
)
from croncord.domain.notifications.problem_text import OUTAGE, STILL_OPEN
from croncord.domain.notifications.routing import alert_kind, channels_of
from croncord.domain.notifications.text import GIVEN_UP_SUMMARY
from croncord.domain.reasons import REASONS, lost_cause, reason_words
from croncord.domain.runs.deferral import is_scheduled
from croncord.domain.runs.failure_cause import Cause, error_of
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import state_words
from croncord.features.notifications.problems.needed_nodes import NeededNodes, names_job
from croncord.features.notifications.problems.scope import Scope
from croncord.service.problems.kinds import AWAITED_KIND, KINDS, end_summary, nodes_problem
from croncord.service.problems.listing import ProblemList
from croncord.service.problems.masking import (
    JobMask,
    mask_of_run,
    masked_cause,
    masked_notification,
)
from croncord.service.problems.problem import Problem
from croncord.state.adoptions.alerts import notified_job
from croncord.state.adoptions.table import is_left_to_host
from croncord.state.cluster.awaited import have_all_returned
from croncord.state.failures.giving_up import was_given_up
from croncord.state.notifications.alerts import result_notification
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.state.notifications.incidents import wants_recovery
from croncord.state.notifications.node_alerts import NODE_ALERTS, is_down
from croncord.state.notifications.outbox import is_muted
from croncord.state.notifications.reports import Reported
from croncord.state.state import ClusterState

NODES: Final = "nodes"
"""The group of the runs that lacked a node, unless they join that node's alert. `OUTAGE` is one too."""
DELETED: Final = "was deleted"
_SHARED_CAUSES: Final[Mapping[str | None, Cause]] = {
    Reason.NODE_DOWN: Cause(NODES, "no node was available"),
    Reason.UNREPORTED: Cause(NODES, "its node did not report the run"),
    Reason.NO_QUORUM: Cause(OUTAGE, reason_words(Reason.NO_QUORUM)),
    Reason.LATE: Cause(OUTAGE, "the cluster did not start the run in time"),
    Reason.DEPENDENCY_FAILED: Cause(
        "late upstream", REASONS[Reason.DEPENDENCY_FAILED].dropped_because
    ),
}
_ENDED_ALERTS: Final = {
    "late": "was late",
    "deadline": "had a deadline alert",
    "too_long": "ran too long",
}
_BEHIND: Final = timedelta(minutes=1)
_DETAIL_CHARACTERS: Final = 500


class Finding(NamedTuple):
    problem: Problem
    group: str
    channels: tuple[str, ...]
    """Those that should hear of it now."""
    wants_end: bool
    failures: int
    """The job's consecutive failures."""
    alert: Notification | None
    """Its event since the last check."""
    is_over: bool
    """Whether it has both begun and ended since the last check."""
    is_named_by_node: bool = False
    """Whether the alert about the node that its runs needed has named the job."""
    late_failures: LateFailures | None = None
    """Those of `alert`."""

    @property
    def since(self) -> datetime | None:
        """Missed runs count from their scheduled times, and not from when they were noticed."""
        due = self.alert.since if self.alert and self.alert.kind == "missed" else None
        return min(filter(None, (self.problem.since, due)), default=None)


class Findings:
    """Keeps the findings between comparisons, and the causes, which are in the run records."""

    def __init__(self, problems: ProblemList, record_of: Callable[[str], Run | None]) -> None:
        self._problems = problems
        self._record_of = record_of
        self._causes: dict[str, tuple[object, Cause]] = {}
        self.current: dict[str, Finding] = {}
        """By key, each as of the last `find` that had it in scope."""

    def of_cluster(self, state: ClusterState, now: datetime) -> list[Problem]:
        return [*self._problems.of_cluster(state, now)]

    async def find(
        self, state: ClusterState, alerts: Mapping[str, Notification], now: datetime, scope: Scope
    ) -> dict[str, Finding]:
        """Return the findings in scope. `alerts` is a copy of `NEW_ALERTS` from before the call."""
        listed = {}
        job_ids = scope.job_ids
        if job_ids is None:
            listed = {it.key: it for it in self.of_cluster(state, now)}
            job_ids = self._problems.job_ids(state)
        async for job_id in paced(job_ids):
            if job := state.jobs.get(job_id):
                listed |= {it.key: it for it in self._problems.of_job(state, job, now)}
        over = {key: _from_alert(key, it) for key, it in alerts.items() if key not in listed}
        needed = NeededNodes(state)
        problems = {}
        node_alerts = {}
        async for key, it in paced((listed | over).items()):
            problems[key] = self._with_cause(state, it)
            if problems[key].cause == NODES and it.kind == "failure":
                node_alerts[it.job_id] = needed.alert_of(it.job_id)
        found = {}
        async for key, it in paced(problems.items()):
            job = notified_job(state, it.job_id)
            node_alert = node_alerts.get(it.job_id)
            found[key] = Finding(
                it,
                group=_group(state, it, problems, node_alert, now),
                channels=_channels(state, it, job),
                wants_end=it.kind == "adoption" or wants_recovery(state, job),
                failures=job.failures if job else 0,
                alert=alerts.get(key),
                is_over=key in over,
                is_named_by_node=it.kind == "failure" and names_job(state, node_alert, job),
                late_failures=self._late_failures(state, alerts.get(key)),
            )
        for key in scope.keys_in(self.current):
            if key not in listed:
                del self.current[key]
                self._causes.pop(key, None)
        self.current |= found
        return found

    def _late_failures(
        self, state: ClusterState, alert: Notification | None
    ) -> LateFailures | None:
        if alert is None or not is_late_failure(alert):
            return None
        alert = masked_notification(state, self._record_of, alert)
        errors = Counter({_error_or_ending(alert): 1 + alert.repeats})
        for it in alert.other_results:
            errors[_error_or_ending(as_notification(alert, it))] += it.runs
        return LateFailures(at=alert.at, runs=alert.more + 1, errors=tuple(errors.items()))

    def _with_cause(self, state: ClusterState, problem: Problem) -> Problem:
        cause = Cause(problem.cause, problem.detail)
        if problem.kind == "failure":
            # The summary is in the stamp, because a late result corrects a lost run.
            stamp = (problem.run_id, problem.summary)
            known = self._causes.get(problem.key)
            if known is None or known[0] != stamp:
                run = state.run(problem.run_id) or self._record_of(problem.run_id)
                if run is not None:
                    cause = _cause(mask_of_run(state, self._record_of, run), run)
                known = self._causes[problem.key] = stamp, cause
            cause = known[1]
        elif problem.kind == "channel":  # only admins may see its response
            cause = Cause("", "")
        elif not cause.id and (alert := _node_alert(state, problem)) and alert.outage:
            cause = Cause("\n".join(it for it in alert.outage.nodes if is_down(state, it)), "")
        return replace(problem, cause=cause.id, detail=cause.message[:_DETAIL_CHARACTERS])

    def alert_for(self, state: ClusterState, found: Finding, now: datetime) -> Notification | None:
        """Return the event that describes a problem in full, if there is one."""
        problem = found.problem
        if found.alert or problem.kind != "failure":
            return (
                CLUSTER_ALERTS.of(state).get(problem.key)
                or found.alert
                or _node_alert(state, problem)
            )
        job = state.jobs.get(problem.job_id)
        run = state.run(problem.run_id) or self._record_of(problem.run_id)
        if job is None or run is None:
            return None
        return result_notification(state, job, run, now, alert_kind(run) or "missed")

    def ending(self, state: ClusterState, row: Reported, now: datetime) -> ProblemChange | None:
        """Say how a problem has ended. None if it has returned since `find`."""
        known = replace(row.problem, status="ended", ended_at=row.problem.ended_at or now)
        kind = known.key.partition("/")[0]
        job = state.jobs.get(known.job_id)
        if kind == NODES:
            return _nodes_ending(state, known, row.causes[0].split("\n"))
        if kind == AWAITED_KIND and have_all_returned(state, known.since):
            return replace(known, summary="returned")
        if KINDS[kind].has_stages:  # its detail is the next step, and not a cause
            known = replace(known, detail="")
        if KINDS[kind].of_job is None:
            return replace(known, summary=end_summary(known.key, known.ended_at or now))
        if job is None:
            deleted = notified_job(state, known.job_id)
            return replace(known, name=deleted.name if deleted else known.name, summary=DELETED)
        others = self._problems.of_job(state, job, now)
        if any(it.key == known.key for it in others):
            return None
        return replace(known, name=job.name, summary=_end_of_job(state, job, row, others))


def _end_of_job(state: ClusterState, job: Job, row: Reported, others: Sequence[Problem]) -> str:
    """Say how a job's problem has ended. It has recovered only if it has no other."""
    kind = row.problem.key.partition("/")[0]
    since = row.problem.since
    remark = STILL_OPEN + others[0].summary if others else ""
    if kind == "failure" and was_given_up(state, job.id, since):
        return GIVEN_UP_SUMMARY + remark
    if others:
        return KINDS[kind].ended + remark
    succeeded_at = state.result_of(job.id).succeeded_at
    if kind != "auto_pause" and succeeded_at and succeeded_at >= since:
        return "is stable again" if row.heard == "unstable" else "recovered"
    if kind == "late" and job.spec.paused:
        return _end_of_paused_lateness(state, job)
    return KINDS[kind].ended


def _end_of_paused_lateness(state: ClusterState, job: Job) -> str:
    if is_left_to_host(state, job.id):
        return "was released to its host while it was late"
    return KINDS["late"].ended


def in_past_tense(problem: ProblemChange) -> ProblemChange:
    """Describe a problem that has ended before a channel has heard of it."""
    if not problem.summary.startswith(("is ", "has been ")):
        return problem
    summary = _ENDED_ALERTS.get(problem.key.partition("/")[0], problem.summary)
    return replace(problem, summary=summary)


def is_node_alert(key: str) -> bool:
    """Whether a problem's key, or a group, is that of an alert about nodes that are down."""
    return key.startswith(f"{NODES}/")


def is_of_whole_host(problem: Problem) -> bool:
    """Whether it is about an adopted entry whose host lacks all of them, as after a replacement."""
    return problem.cause.startswith(f"{MISSING_ENTRIES}/")


def has_healed_itself(state: ClusterState, problem: ProblemChange) -> bool:
    """Whether a scheduled run has ended a failure, without an edit or a rerun."""
    job = state.jobs.get(problem.key.removeprefix("failure/"))
    if job is None or job.updated_at > problem.since:
        return False
    return all(map(is_scheduled, state.recent.get(job.id, ())))


def _node_alert(state: ClusterState, problem: Problem) -> Notification | None:
    return NODE_ALERTS.of(state).get(problem.key.removeprefix(f"{NODES}/"))


def _nodes_ending(state: ClusterState, known: ProblemChange, names: list[str]) -> ProblemChange:
    removed = [it for it in names if it not in state.nodes]
    summary = KINDS[NODES].ended
    if removed == names:
        summary = "left the cluster"
    elif removed:
        summary += " or left the cluster"
    return replace(known, name=nodes_problem(known.key, names, None).name, summary=summary)


def _cause(mask: JobMask, run: Run) -> Cause:
    if run.delegated_to and run.reason is Reason.LATE:
        return Cause("late on its node", "its node did not start the run in time")
    if run.state == "lost" and run.reason is Reason.NODE_DOWN:
        return Cause(NODES, lost_cause(run))
    cause = _SHARED_CAUSES.get(run.reason) or masked_cause(mask, run)
    return Cause(cause.id, cause.message or lost_cause(run) or _ending(run))


def _ending(run: Run | Notification) -> str:
    return f"exit code {run.exit_code}" if run.exit_code else reason_words(run.reason)


def _error_or_ending(failure: Notification) -> str:
    return error_of(failure) or _ending(failure)


def _from_alert(key: str, alert: Notification) -> Problem:
    kind = key.partition("/")[0]
    if alert.outage is not None:
        problem = nodes_problem(key, [*alert.outage.nodes], alert.since)
        return replace(problem, cause="\n".join(alert.outage.nodes))
    if describe := KINDS[kind].of_alert:
        return describe(alert)
    return Problem(
        key=key,
        name=alert.job,
        summary=_ENDED_ALERTS.get(kind) or state_words(alert.state, alert.reason),
        job_id=alert.job_id,
        run_id=alert.run_id,
        since=alert.at,
    )


def _group(
    state: ClusterState,
    problem: Problem,
    problems: Mapping[str, Problem],
    node_alert: Notification | None,
    now: datetime,
) -> str:
    failure = problems.get(f"failure/{problem.job_id}")
    if problem.kind == "auto_pause" and failure:
        return f"auto_pause/{failure.cause}"
    if is_of_whole_host(problem):
        return problem.cause
    if problem.kind not in ("failure", "late", "deadline"):
        return problem.key
    if node_alert:
        return problem_key(node_alert)
    if failure:  # it explains the other two
        return failure.cause or failure.key
    next_due = state.next_due()
    return OUTAGE if next_due is not None and now - next_due > _BEHIND else problem.key


def _channels(state: ClusterState, problem: Problem, job: Job | None) -> tuple[str, ...]:
    if problem.is_silent or problem.acknowledgment or (job and is_muted(state, job)):
        return ()
    if job is not None:
        return channels_of(job, state.notify_rule)
    if problem.job_id:  # it was purged, so its channels are unknown
        return ()
    return tuple(it for it in state.notify_rule.channels if problem.key != f"channel/{it}")
