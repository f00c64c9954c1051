# Replicated state: CONTRIBUTING.md says how to change it.
"""The backlog: scheduled times that are decided as missed or skipped, but have no record yet.

After an outage, one decision stands for a series of equal ones, and has their consequences. The
other records are copies of its record. They go only into the run history, so it does not matter
what has happened to the job by then.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from croncord.domain.model import Instant, Job, Value
from croncord.domain.runs.delays import jitter_seconds
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run, milliseconds, run_id
from croncord.state.command import LeaderCommand
from croncord.state.failures.reading import new_failure
from croncord.state.failures.recording import store
from croncord.state.notifications.alerts import count_more_missed
from croncord.state.state import ClusterState, FeatureTable, Outcome
from croncord.state.workflows.dependents import step_run_id

SERIES_MAX: Final = 2000
"""Maximum scheduled times that one decision stands for."""


class TimeRange(Value, frozen=True, kw_only=True):
    """Evenly spaced times, including both ends."""

    first: Instant
    last: Instant
    count: Annotated[int, msgspec.Meta(ge=1, le=SERIES_MAX)]


def as_ranges(times: Sequence[datetime]) -> tuple[TimeRange, ...]:
    """Compress ascending times."""
    ranges = []
    start = 0
    for end in range(1, len(times) + 1):
        if end == len(times) or times[end] - times[end - 1] != times[start + 1] - times[start]:
            ranges.append(TimeRange(first=times[start], last=times[end - 1], count=end - start))
            start = end
    return tuple(ranges)


def times_of(ranges: Iterable[TimeRange]) -> list[datetime]:
    times: list[datetime] = []
    for it in ranges:
        gap = (it.last - it.first) // max(1, it.count - 1)
        times += (it.first + number * gap for number in range(it.count))
    return times


class SkippedStep(Value, frozen=True, kw_only=True):
    record: Run
    after: str
    """The run from whose ID the step's ID is derived."""


class Series(Value, frozen=True, kw_only=True):
    """The scheduled times that still need a copy of a record, and of its downstream records."""

    record: Run
    steps: tuple[SkippedStep, ...]
    jitter_seconds: int
    times: tuple[TimeRange, ...]
    first_node: str = ""
    """For one node of an every-node job: the node whose run begins each workflow run."""

    def records_at(self, time: datetime) -> list[Run]:
        first = self.record
        ids = {first.id: run_id(first.job_id, time, "tick", first.target)}
        if self.first_node:
            first = replace(first, flow=run_id(first.job_id, time, "tick", self.first_node))
        delay = timedelta(
            seconds=jitter_seconds(self.jitter_seconds, first.job_id, milliseconds(time))
        )
        rows = [replace(first, id=ids[first.id], nominal_time=time, due_at=time + delay)]
        for step in self.steps:
            row = step.record
            ids[row.id] = step_run_id(row.job_id, time, ids[step.after])
            upstream = ids.get(row.upstream, "")
            rows.append(
                replace(
                    row,
                    id=ids[row.id],
                    nominal_time=time,
                    flow=ids[first.id],
                    upstream=upstream,
                    joined=tuple(ids[it] for it in row.joined if it in ids),
                    detail=row.detail.replace(row.upstream, upstream),
                )
            )
        return rows


BACKLOG = FeatureTable("backlog", Series)
"""By the ID of the record that is copied, oldest decision first."""


def add_to_backlog(
    state: ClusterState, job: Job, rows: Sequence[Run], times: tuple[TimeRange, ...]
) -> None:
    """Store the times that the result of `end_run` stands for. Its failure and alert count them."""
    row = rows[0]
    steps = tuple(_skipped_steps(rows))
    series = Series(record=row, steps=steps, jitter_seconds=job.spec.jitter_seconds, times=times)
    BACKLOG.of(state)[row.id] = series
    if row.state is RunState.MISSED:
        count = sum(it.count for it in times)
        count_more_missed(state, job, row, count, times[0].first)
        if failure := state.failures.get(new_failure(state, job, row).key):
            store(state, replace(failure, count=failure.count + count))


def _skipped_steps(rows: Sequence[Run]) -> Iterator[SkippedStep]:
    known = [rows[0].id]
    for row in rows[1:]:
        # A join gets its ID from the last run that it waited for, which need not be `upstream`.
        for after in reversed(known):
            if step_run_id(row.job_id, row.nominal_time, after) == row.id:
                yield SkippedStep(record=row, after=after)
                known.append(row.id)
                break


def backlog_record(state: ClusterState, job_id: str, near: datetime) -> Run | None:
    """Return the record that the job's nearest scheduled time in the backlog will get."""
    of_job = (it for it in BACKLOG.of(state).values() if it.record.job_id == job_id)
    by_time = {time: series for series in of_job for time in times_of(series.times)}
    time = min(by_time, key=lambda it: abs(it - near), default=None)
    return None if time is None else by_time[time].records_at(time)[0]


def drop_backlog_after(state: ClusterState, at: datetime) -> None:
    """Forget the times that will occur again, because the clock was set back."""
    for series in [it for it in BACKLOG.of(state).values() if it.record.nominal_time > at]:
        begun = (it for it in series.times if it.first <= at)
        _keep(state, series, [time for time in times_of(begun) if time <= at])


def drop_from_backlog(
    state: ClusterState, keys: Sequence[str], times: Sequence[datetime]
) -> tuple[str, ...]:
    """Forget ascending times that have other records now. Return the keys that still exist."""
    backlog = BACKLOG.of(state)
    dropped = set(times)
    for series in filter(None, map(backlog.get, keys)):
        if times and series.times[0].first <= times[-1] and times[0] <= series.times[-1].last:
            _keep(state, series, [it for it in times_of(series.times) if it not in dropped])
    return tuple(it for it in keys if it in backlog)


def _keep(state: ClusterState, series: Series, times: Sequence[datetime]) -> None:
    if times:
        BACKLOG.of(state)[series.record.id] = replace(series, times=as_ranges(times))
    else:
        del BACKLOG.of(state)[series.record.id]


class RecordBacklog(LeaderCommand[None], frozen=True, kw_only=True, tag="RecordBacklog"):
    """Move up to `limit` records from the backlog to the run history, or those of one time."""

    limit: int

    def apply(self, state: ClusterState) -> Outcome[None]:
        backlog = BACKLOG.of(state)
        rows = list[Run]()
        while backlog:
            series = next(iter(backlog.values()))
            count = (self.limit - len(rows)) // (1 + len(series.steps))
            if count < 1 and rows:
                break
            times, count = times_of(series.times), max(1, count)
            rows += (row for time in times[:count] for row in series.records_at(time))
            _keep(state, series, times[count:])
        return Outcome(rows=tuple(rows))
