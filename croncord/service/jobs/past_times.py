"""Rejects a definition that adds an `@at` time in the past, because that run would never start."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.explanation import when
from croncord.errors import FieldError, Invalid, ScheduleError
from croncord.schedule import compile_schedule
from croncord.schedule.kinds import AtSchedule, to_datetime
from croncord.state.state import ClusterState

_RECENT: Final = timedelta(hours=1)


def require_future_times(
    state: ClusterState,
    spec: JobSpec,
    old: Job | None,
    fields: Mapping[str, object],
    now: datetime,
    *,
    is_file: bool = False,
) -> None:
    """Raise Invalid if saving `spec`, which was read from `fields`, would lose a one-time run."""
    # An exported or imported job has had its earlier runs elsewhere.
    is_export = bool(fields.get("created_at"))
    if old is None and (is_export or spec.origin.line):
        return
    versions = state.versions.get(old.id, ()) if old and is_export else ()
    restored = {time for it in versions for time in _one_times(it.spec).values()}
    for time in _added_times(spec, old, now):
        # Files keep their one-time jobs after the run, and must still fill a new cluster.
        has_ended = is_file and time <= now - _RECENT
        if time <= now and not has_ended and time not in restored:
            raise _in_the_past(time)


def require_still_future(
    spec: JobSpec, old: Job | None, checked_at: datetime, now: datetime
) -> None:
    """Raise Invalid if a time has passed since `require_future_times` accepted it."""
    for time in _added_times(spec, old, checked_at):
        if checked_at < time <= now:
            raise _in_the_past(time)


def _added_times(spec: JobSpec, old: Job | None, now: datetime) -> Iterator[datetime]:
    before = _one_times(old.spec) if old else {}
    for expression, time in _one_times(spec).items():
        # A new time zone moves a local time, which does not matter after its run.
        has_ended = expression in before and before[expression] <= now
        if time not in before.values() and not has_ended:
            yield time


def _one_times(spec: JobSpec) -> dict[str, datetime]:
    """Return the time of each `@at` expression."""
    times = {}
    for expression in spec.schedule:
        if "@at" not in expression.lower():
            continue
        with suppress(ScheduleError):  # a stored time zone that only other nodes know
            schedule = compile_schedule(expression, spec.timezone, anchor=to_datetime(0))
            assert isinstance(schedule, AtSchedule)
            times[expression] = to_datetime(schedule.instant)
    return times


def _in_the_past(time: datetime) -> Invalid:
    message = f"the @at time {when(time)} is in the past, so that run would never start"
    hint = (
        "Choose a later time, or save the job with `@manual` and start it with `croncord job run`."
    )
    return Invalid([FieldError("schedule", message)], hint=hint)
