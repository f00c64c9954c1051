"""Weekly report of runs, failures and jobs that became slower than the week before.

The leader aggregates its run history and commits the text, which is then delivered like any other
notification.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, time, timedelta
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain.jobs.failures import describe_failures, worst_failure
from croncord.domain.notifications.model import WEEKDAYS, ReportPlan
from croncord.domain.runs.explanation import span
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import FAILURE_STATES
from croncord.errors import CronCordError
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.schedule.zones import zone_info
from croncord.service.problems.listing import ProblemList
from croncord.state.failures.reading import jobs_with_failures, still_failing
from croncord.state.leader_task import LeaderTask
from croncord.state.notifications.deliveries import SendReport
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.state import ClusterState
from croncord.text.format import count

log = logging.getLogger(__name__)

WEEK: Final = timedelta(days=7)
ROWS_MAX: Final = 500_000
"""At most this many runs are counted per week, newest first."""
_PAGE: Final = 300
_LINES_MAX: Final = 40
_LONGER: Final = 1.5
_LONGER_SECONDS: Final = 10.0


class Tally(msgspec.Struct):
    """Statistics of one job's runs in a week."""

    runs: int = 0
    failed: int = 0
    last_failure: Run | None = None
    succeeded: int = 0
    seconds: float = 0.0
    """Total duration of the successful runs."""

    @property
    def usual_seconds(self) -> float:
        """Mean duration of the successful runs."""
        return self.seconds / self.succeeded if self.succeeded else 0.0

    def add(self, row: Run) -> None:
        """Count a run. Runs must be added newest first."""
        self.runs += 1
        if row.state in FAILURE_STATES:
            self.failed += 1
            self.last_failure = self.last_failure or row
        elif row.did_work and row.started_at and row.finished_at:
            self.succeeded += 1
            self.seconds += max(0.0, (row.finished_at - row.started_at).total_seconds())


Week = Mapping[str, Tally]
"""Keyed by job name."""


def last_due(report: ReportPlan, now: datetime) -> datetime:
    """Return the most recent time at which a report was due."""
    zone = zone_info(report.timezone)
    local = now.astimezone(zone)
    back = (local.weekday() - WEEKDAYS.index(report.weekday)) % 7
    due = datetime.combine(local.date() - timedelta(days=back), time(report.hour), zone)
    return (due if due <= now else due - WEEK).astimezone(UTC)


def report_text(
    week: Week,
    before: Week,
    until: datetime,
    failing: Sequence[str] = (),
    problems: Sequence[str] = (),
) -> str:
    """Return the report: a summary line, then details by job. `failing` is from `not_recovered`."""
    runs = sum(tally.runs for tally in week.values())
    failed = sum(tally.failed for tally in week.values())
    counted = f"{count(runs, 'run')} of {count(len(week), 'job')}, {failed or 'none'} failed"
    if failing:
        counted += f", {count(len(failing), 'job')} not recovered"
    if problems:
        counted += f", {count(len(problems), 'other problem' if failing else 'open problem')}"
    lines = [f"weekly report up to {_time(until)}: {counted}"]
    lines += _section("Not recovered", failing)
    lines += _section("Other problems" if failing else "Open problems", problems)
    lines += _section("Failed", _failures(week))
    lines += _section("Took longer than the week before", _longer(week, before))
    lines += _section("Ran", (f"{name}: {_ran(week[name])}" for name in sorted(week)))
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


def _failures(week: Week) -> Iterator[str]:
    for name, tally in sorted(week.items(), key=lambda item: (-item[1].failed, item[0])):
        if (last := tally.last_failure) is not None:
            how = f"exit code {last.exit_code}" if last.exit_code else str(last.state)
            at = _time(last.nominal_time)
            yield f"{name}: {tally.failed} of {count(tally.runs, 'run')}, last {at} ({how})"


def _longer(week: Week, before: Week) -> Iterator[str]:
    grown = []
    for name, tally in week.items():
        now, then = tally.usual_seconds, before.get(name, Tally()).usual_seconds
        if then and now >= then * _LONGER and now - then >= _LONGER_SECONDS:
            grown.append((then - now, f"{name}: {span(round(now))}, was {span(round(then))}"))
    return (line for _, line in sorted(grown))


def _ran(tally: Tally) -> str:
    took = f", {span(round(tally.usual_seconds, 1))} each" if tally.succeeded else ""
    return f"{count(tally.runs, 'run')}{took}"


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

    def __init__(self, *, name: str, replica: Replica, clock: Clock, ledger: RunHistory) -> None:
        super().__init__(replica, clock)
        self._by = f"node:{name}"
        self._ledger = ledger

    def log_failure(self, error: CronCordError) -> None:
        log.warning("the weekly report is postponed: %s", error)

    async def step(self, status: ReplicaStatus) -> None:
        """Send the report that is due, if any."""
        rule = self._replica.state.notify_rule
        if not rule.report.channels or rule.reported_at is None:
            return
        due = last_due(rule.report, self._clock.now())
        if due <= rule.reported_at:
            return
        week, before = await self._week(due), await self._week(due - WEEK)
        problems = await other_problems(self._replica.state, self._clock.now())
        text = report_text(week, before, due, not_recovered(self._replica.state, due), problems)
        now = self._clock.now()
        await self._replica.propose(
            SendReport(at=now, by=self._by, term=status.term, due=due, text=text)
        )

    async def _week(self, until: datetime) -> dict[str, Tally]:
        """Aggregate a week's runs one page at a time, to avoid blocking the event loop."""
        where = RunFilter(since=until - WEEK, until=until, skipped=False)
        found: dict[str, Tally] = {}
        before = ""
        for _ in range(0, ROWS_MAX, _PAGE):
            rows = self._ledger.page(where, limit=_PAGE, before=before)
            for row in rows:
                found.setdefault(row.job, Tally()).add(row)
            if len(rows) < _PAGE:
                break
            before = rows[-1].id
            await self._clock.sleep(0.01)
        return found
