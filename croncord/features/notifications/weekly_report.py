"""Weekly report of runs, failures and jobs that became slower than the week before.

The leader reads its daily totals and commits the text, which is then delivered like any other
notification.

The daily totals also count the runs that retention has deleted.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, time, timedelta
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain.jobs.failures import describe_failures, worst_failure
from croncord.domain.notifications.model import WEEKDAYS, ReportPlan
from croncord.domain.runs.explanation import span
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.totals import Total
from croncord.errors import CronCordError
from croncord.protocol.ports import RunHistory
from croncord.schedule.instants import first_reached
from croncord.schedule.kinds import to_datetime
from croncord.schedule.zones import zone
from croncord.service.problems.listing import ProblemList
from croncord.service.runs.totals import job_name, last_failed_run
from croncord.state.failures.reading import jobs_with_failures, still_failing
from croncord.state.leader_task import LeaderTask
from croncord.state.notifications.deliveries import SendReport
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.state import ClusterState
from croncord.text.format import count

log = logging.getLogger(__name__)

WEEK: Final = timedelta(days=7)
_LINES_MAX: Final = 40
_LONGER: Final = 1.5
_LONGER_SECONDS: Final = 10.0


class Tally(NamedTuple):
    """One job's runs in a week."""

    name: str
    total: Total
    exit_code: int | None = None
    """Of its last failure, if that still has a record."""

    @property
    def runs(self) -> int:
        return self.total.states.total() - self.total.states[RunState.SKIPPED]

    @property
    def missed(self) -> int:
        return self.total.states[RunState.MISSED]


Week = Mapping[str, Tally]
"""Keyed by job ID."""


def last_due(report: ReportPlan, now: datetime) -> datetime:
    """Return the most recent time at which a report was due."""
    place = zone(report.timezone)
    local = now.astimezone(place.info)
    back = (local.weekday() - WEEKDAYS.index(report.weekday)) % 7
    wall = datetime.combine(local.date() - timedelta(days=back), time(report.hour))
    due = to_datetime(first_reached(wall, place))
    return due if due <= now else to_datetime(first_reached(wall - WEEK, place))


async def tallies_of(state: ClusterState, history: RunHistory, until: datetime) -> Week:
    """Return the jobs that ran in the week before that time."""
    week = {}
    async for job_id, total in paced((await history.totals.by_job(until - WEEK, until)).items()):
        failed = last_failed_run(history, job_id, total) if total.failures else None
        tally = Tally(job_name(state, history, job_id), total, failed.exit_code if failed else None)
        if tally.runs:
            week[job_id] = tally
    return week


def report_text(
    week: Week,
    before: Mapping[str, Total],
    until: datetime,
    failing: Sequence[str] = (),
    problems: Sequence[str] = (),
) -> str:
    """Return the report: a summary line, then details by job. `failing` is from `not_recovered`."""
    runs = sum(tally.runs for tally in week.values())
    failed = sum(tally.total.failures for tally in week.values())
    counted = f"{count(runs, 'run')} of {count(len(week), 'job')}, "
    counted += f"{failed:,} failed" if failed else "none failed"
    if missed := sum(tally.missed for tally in week.values()):
        counted += f" ({missed:,} of them missed)"
    if failing:
        counted += f", {count(len(failing), 'job')} not recovered"
    if problems:
        counted += f", {count(len(problems), 'other problem' if failing else 'open problem')}"
    lines = [f"weekly report up to {_time(until)}: {counted}"]
    lines += _section("Not recovered", failing)
    lines += _section("Other problems" if failing else "Open problems", problems)
    by_name = sorted(week.values(), key=lambda it: it.name)
    lines += _section("Failed", _failures(by_name))
    lines += _section("Took longer than the week before", _longer(week, before))
    lines += _section("Ran", (_ran(it) for it in by_name if it.runs > it.missed))
    return "\n".join(lines)


def not_recovered(state: ClusterState, now: datetime) -> list[str]:
    """Return a line for each job that is still failing."""
    lines = []
    for job in (state.jobs[job_id] for job_id in jobs_with_failures(state)):
        if failures := still_failing(state, job, now):
            due = worst_failure(failures).run.nominal_time
            lines.append(f"{job.name}: {describe_failures(failures)}, {_time(due)}")
    return sorted(lines)


async def other_problems(state: ClusterState, now: datetime) -> list[str]:
    """Return a line for each open problem that `not_recovered` does not cover."""
    problems = ProblemList()
    found = [*problems.of_cluster(state, now)]
    async for job in paced([state.jobs[it] for it in problems.job_ids(state)]):
        found += problems.of_job(state, job, now)
    return [
        f"{it.name} {it.summary}"
        + (f", since {_time(it.since)}" if it.since else "")
        + (" (acknowledged)" if it.acknowledgment else "")
        for it in found
        if it.kind != "failure"
    ]


def _failures(tallies: Iterable[Tally]) -> Iterator[str]:
    for tally in sorted(tallies, key=lambda it: -it.total.failures):
        if failed := tally.total.failures:
            how = f"exit code {tally.exit_code}" if tally.exit_code else tally.total.last_failure[1]
            at = _time(tally.total.last_failure_at)
            line = f"{tally.name}: {failed:,} of {count(tally.runs, 'run')}, last {at} ({how})"
            if tally.total.has_unrecorded_misses:
                line += ", and more missed runs that were not recorded"
            yield line


def _longer(week: Week, before: Mapping[str, Total]) -> Iterator[str]:
    grown = []
    for job_id in week.keys() & before.keys():
        name, total, _ = week[job_id]
        now = total.mean_ms / 1000
        then = before[job_id].mean_ms / 1000
        if then and now >= then * _LONGER and now - then >= _LONGER_SECONDS:
            grown.append((then - now, f"{name}: {span(round(now))}, was {span(round(then))}"))
    return (line for _, line in sorted(grown))


def _ran(tally: Tally) -> str:
    took = f", {span(round(tally.total.mean_ms / 1000, 1))} each" if tally.total.timed else ""
    return f"{tally.name}: {count(tally.runs - tally.missed, 'run')}{took}"


def _section(title: str, found: Iterable[str]) -> list[str]:
    lines = [*found]
    if not lines:
        return []
    more = len(lines) - _LINES_MAX
    shown = [f"  {line}" for line in lines[:_LINES_MAX]]
    return ["", title, *shown, *([f"  and {more} more"] if more > 0 else [])]


def _time(instant: datetime) -> str:
    return f"{instant:%Y-%m-%d %H:%M} UTC"


class WeeklyReport(LeaderTask):
    interval_seconds = 30.0

    def __init__(
        self, *, name: str, replica: Replica, clock: Clock, run_history: RunHistory
    ) -> None:
        super().__init__(replica, clock)
        self._by = f"node:{name}"
        self._run_history = run_history

    def log_failure(self, error: CronCordError) -> None:
        log.warning("the weekly report is postponed: %s", error)

    async def step(self, status: ReplicaStatus) -> None:
        """Send the report that is due, if any."""
        rule = self._replica.state.notify_rule
        if not rule.report.channels or rule.reported_at is None:
            return
        due = last_due(rule.report, self._clock.now())
        totals = self._run_history.totals
        state = self._replica.state
        if due <= rule.reported_at or totals.is_counting:
            return
        week = await tallies_of(state, self._run_history, due)
        before = await totals.by_job(due - 2 * WEEK, due - WEEK)
        problems = await other_problems(state, self._clock.now())
        text = report_text(week, before, due, not_recovered(state, due), problems)
        since = totals.complete_since()
        if (
            since
            and due - WEEK < since
            and any(it.created_at < since for it in state.jobs.values())
        ):
            text += f"\n\nRuns whose records were deleted before {_time(since)} are not counted."
        now = self._clock.now()
        await self._replica.propose(
            SendReport(at=now, by=self._by, term=status.term, due=due, text=text)
        )
