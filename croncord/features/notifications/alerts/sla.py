"""Finds deadlines (SLAs) that jobs have missed or are likely to miss, even without a run."""

import logging
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from functools import partial
from statistics import median
from typing import Final, NamedTuple

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.notifications.model import AlertState, Unmet
from croncord.domain.notifications.routing import needs_deadline_alert
from croncord.domain.notifications.sla_deadline import deadline
from croncord.domain.reasons import reason_words, stopped_responding
from croncord.domain.runs.explanation import span
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.errors import ScheduleError
from croncord.features.notifications.alerts.baseline import seconds_of
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.notifications.deadlines import has_deadline, has_success, required_after
from croncord.state.notifications.timed_alerts import Deadline, MissedDeadline
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

STALE_AFTER: Final = timedelta(hours=24)
"""A step that still waits for an upstream run is not reported for a deadline older than this."""
_CALENDAR_SAMPLES: Final = 24
_NOTHING: Final = AlertState()
_ENDED: Final = {"failed": "failed", "timed_out": "timed out"}

Causes = dict[datetime, Run | Unmet]
"""Due times without a success, each with the active or finished run that explains it."""


class Found(NamedTuple):
    """The result of one check."""

    of_runs: list[Deadline]
    """Early warnings."""
    missed: list[MissedDeadline]


class Deadlines:
    """Checks all deadlines. Caches their times and each job's downstream jobs with a deadline."""

    def __init__(self) -> None:
        self.next_at: datetime | None = None
        """The earliest upcoming deadline that the last check saw."""
        self._definitions = (0, 0)
        self._downstream: dict[str, list[str]] = {}
        self._instants: dict[tuple[str, str, datetime], datetime] = {}
        self._instants_before = self._instants

    def check(
        self, state: ClusterState, now: datetime, must_wait: Callable[[str], bool] = lambda _: False
    ) -> Found:
        """Return the deadlines to report now."""
        self.next_at = None
        self._instants_before, self._instants = self._instants, {}
        active: defaultdict[str, list[Run]] = defaultdict(list)
        for run in state.open_runs.values():
            active[run.job_id].append(run)
        causes = self._causes(state, active)
        found = Found([], [])
        for job_id in {**active, **causes}:
            job = state.jobs.get(job_id)
            if job is None or not job.spec.must_end_by or must_wait(job_id):
                continue
            runs = [run for run in active.get(job_id, ()) if has_deadline(state, run)]
            try:
                if runs:
                    found.of_runs.extend(
                        _of_runs(state, job, runs, partial(self._instant, job), now)
                    )
                reported = state.watches.get(job_id, _NOTHING).deadlines
                own = {run.nominal_time: run for run in runs if not reported.get(run.id)}
                found.missed.extend(self._missed(state, job, causes.get(job_id, {}) | own, now))
            except ScheduleError as error:  # a time zone that only other nodes know
                log.debug("cannot check the deadline of %s: %s", job.name, error)
        return found

    def _instant(self, job: Job, due: datetime) -> datetime:
        """Return the deadline for a due time. It stays cached while each check uses it."""
        key = job.spec.must_end_by, job.spec.timezone, due
        at = self._instants.get(key)
        if at is None:
            at = self._instants[key] = self._instants_before.get(key) or deadline(*key)
        return at

    def _causes(self, state: ClusterState, active: dict[str, list[Run]]) -> dict[str, Causes]:
        """Return, by job ID, the active upstream runs and the runs that ended without success."""
        if self._definitions != state.definitions_digest:
            self._definitions = state.definitions_digest
            self._downstream = {}
        causes: defaultdict[str, Causes] = defaultdict(dict)
        for job_id, runs in active.items():
            if downstream := self._downstream_of(state, job_id):
                by_due: Causes = {
                    run.nominal_time: run
                    for run in runs
                    if run.fire_dependents and has_deadline(state, run)
                }
                for each in downstream:
                    causes[each] |= by_due
        for job_id, alert_state in state.watches.items():
            for entry in alert_state.unmet:
                causes[job_id][entry.due] = entry
        return causes

    def _downstream_of(self, state: ClusterState, job_id: str) -> list[str]:
        if job_id not in state.jobs:
            return []
        if job_id not in self._downstream:
            required = required_after(state, state.jobs[job_id], lambda _: False)
            self._downstream[job_id] = [it.id for it in required if it.spec.must_end_by]
        return self._downstream[job_id]

    def _missed(
        self, state: ClusterState, job: Job, causes: Causes, now: datetime
    ) -> Iterator[MissedDeadline]:
        """Yield one alert for the job's newly missed deadlines, and dismiss those that need none."""
        deadline_of = partial(self._instant, job)
        dues = sorted(causes)
        passed = bisect_right(dues, now, key=deadline_of)
        if passed < len(dues):
            upcoming = deadline_of(dues[passed])
            self.next_at = min(upcoming, self.next_at or upcoming)
        if not passed:
            return
        alert_state = state.watches.get(job.id, _NOTHING)
        last = alert_state.last_deadline
        known = bisect_right(dues, last, key=deadline_of) if last and last <= now else 0
        has_passed_unmet = alert_state.unmet and alert_state.unmet[0].due <= dues[passed - 1]
        if passed <= known and not has_passed_unmet:
            return
        missed = {
            at: due
            for due in dues[known:passed]
            if _is_required(state, job, causes[due], due, at := deadline_of(due), now)
        }
        reported = None
        if missed:
            at, reported = max(missed.items())
            cause = causes[reported]
            yield MissedDeadline(
                job_id=job.id,
                due=reported,
                at=at,
                run_id=cause.id if isinstance(cause, Run) else cause.run_id,
                detail=_explain(state, job, cause),
                more=len(missed) - 1,
            )
        if (newest := dues[passed - 1]) != reported:
            yield MissedDeadline(job_id=job.id, due=newest, at=deadline_of(newest))


def late_report_deadline(state: ClusterState, job_id: str) -> datetime | None:
    """Return the last deadline that a success in a job's late reports has missed."""
    job = state.jobs.get(job_id)
    runs = LATE_REPORTS.of(state)[job_id].slowest_runs.values()
    if job is None or not job.spec.must_end_by:
        return None
    try:
        ends = ((deadline(job.spec.must_end_by, job.spec.timezone, it.due), it) for it in runs)
        return max((end for end, it in ends if it.finished_at > end), default=None)
    except ScheduleError as error:
        log.debug("cannot check the deadline of %s: %s", job.name, error)
        return None


def _is_required(  # noqa: PLR0917
    state: ClusterState, job: Job, cause: Run | Unmet, due: datetime, at: datetime, now: datetime
) -> bool:
    """Whether the job should have had a success for a due time by the deadline `at`."""
    is_stopped = partial(_is_stopped, state, due, at)
    if cause.job_id == job.id:
        return cause.reason != Reason.DEPENDENCY_FAILED or not is_stopped(job)
    if isinstance(cause, Run) and (now - at > STALE_AFTER or has_success(state, job, cause)):
        return False
    origin = state.jobs.get(cause.job_id)
    return origin is not None and any(
        it.id == job.id for it in required_after(state, origin, is_stopped)
    )


def _is_stopped(state: ClusterState, due: datetime, at: datetime, job: Job) -> bool:
    """Whether a step is paused, or its calendars and dates allow no start before the deadline."""
    spec = job.spec
    timetable = Timetable(job, state.calendars)
    if (
        spec.paused
        or (spec.end_at and spec.end_at <= due)
        or (spec.start_at and spec.start_at >= at)
    ):
        return True
    step = (at - due) / _CALENDAR_SAMPLES
    return all(timetable.blocked_by(due + step * n) for n in range(_CALENDAR_SAMPLES))


def _explain(state: ClusterState, job: Job, cause: Run | Unmet) -> str:
    """Return a sentence that says why the job has no success."""
    if isinstance(cause, Run):
        what = "is still running" if cause.claimed_at else "has not started"
        if cause.is_unreported:
            what = f"has not been reported by {cause.delegated_to}"
        if cause.is_held and cause.reason is not None:
            what += f" ({reason_words(cause.reason)})"
    elif cause.reason == Reason.DEPENDENCY_FAILED:
        what = "was skipped because an earlier step failed"
    elif cause.reason == Reason.WARNING:
        what = "found nothing to do after it had failed"
    elif cause.state == "lost" and cause.reason == Reason.NODE_DOWN:
        what = f"was lost: {stopped_responding(cause.scope)}"
    else:
        because = f" ({reason_words(cause.reason)})" if cause.reason else ""
        what = _ENDED.get(cause.state, f"was {cause.state}{because}")
    if cause.job_id == job.id:
        return f"The run {what}."
    origin = state.jobs[cause.job_id]
    # Accounts that are limited to tags must not learn the names of other teams' jobs.
    is_visible = {*job.spec.tags} <= {*origin.spec.tags}
    step = f"the earlier step {origin.name}" if is_visible else "an earlier step"
    return f"The job has not run, because {step} {what}."


def _of_runs(
    state: ClusterState,
    job: Job,
    runs: list[Run],
    deadline_of: Callable[[datetime], datetime],
    now: datetime,
) -> Iterator[Deadline]:
    alert_state = state.watches.get(job.id, _NOTHING)
    usual = _usual_seconds(state, job)
    warned_groups = {run.group for run in runs if run.id in alert_state.deadlines}
    for run in sorted(runs, key=lambda run: run.shard_index if run.group else 0, reverse=True):
        if run.group and run.group in warned_groups:
            continue
        warned_groups.add(run.group)  # its last member stands for it
        at = deadline_of(run.nominal_time)
        if not needs_deadline_alert(run.id, at, alert_state, now):
            continue
        if now < at and usual and not run.is_unreported:
            began = run.started_at or run.claimed_at or now
            rest = (at - now).total_seconds()
            if usual - (now - began).total_seconds() > rest:
                detail = f"The job usually takes {span(round(usual))}; the deadline is in {span(round(rest))}."
                yield Deadline(run_id=run.id, at=at, detail=detail)


def _usual_seconds(state: ClusterState, job: Job) -> float:
    """Return the median duration of the job's recent successful runs, or 0 if there is none."""
    took = map(seconds_of, state.recent.get(job.id, ()))
    return median([seconds for seconds in took if seconds is not None] or [0.0])
