"""A job's scheduled times (ticks), bounded by `start_at` and `end_at`."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import islice

import msgspec

from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.jitter import jitter_seconds
from croncord.domain.runs.record import milliseconds, run_id
from croncord.schedule import Schedule, compile_all

_SECOND = timedelta(seconds=1)
_MONDAY = datetime(2026, 1, 5, tzinfo=UTC)


def job_schedule(spec: JobSpec, job_id: str, anchor: datetime) -> Schedule:
    """Compile all expressions of a job, with `H` derived from its ID. Raises ScheduleError."""
    return compile_all(spec.schedule, spec.timezone, spec.dst, anchor=anchor, hash_key=job_id)


def ticks_after(
    spec: JobSpec, job_id: str, anchor: datetime, after: datetime
) -> Iterator[datetime]:
    """Yield the scheduled times strictly after `after`, in order, within the job's dates."""
    if spec.start_at is not None:
        after = max(after, spec.start_at - timedelta(milliseconds=1))
    for tick in job_schedule(spec, job_id, anchor).iterate(after):
        if spec.end_at is not None and tick >= spec.end_at:
            return
        yield tick


def undecided_ticks(job: Job) -> Iterator[datetime]:
    """Yield a job's unprocessed scheduled times in order, starting at `next_due`."""
    if job.next_due is None:
        return
    just_before = job.next_due - timedelta(milliseconds=1)
    done = job.set_back.done if job.set_back else ()
    for tick in ticks_after(job.spec, job.id, job.anchor, just_before):
        if tick not in done:
            yield tick


def first_tick(spec: JobSpec, job_id: str, anchor: datetime, after: datetime) -> datetime | None:
    """Return the first scheduled time strictly after `after`, if any."""
    return next(ticks_after(spec, job_id, anchor, after), None)


def first_undecided(spec: JobSpec, old: Job | None, job_id: str, at: datetime) -> datetime | None:
    """Return the first scheduled time of a job whose schedule changes at `at`.

    Scheduled times are processed slightly in advance, and a processed one is not due again.
    """
    decided = old.decided_until if old is not None else None
    return first_tick(spec, job_id, at, at if decided is None else max(at, decided))


def tick_run_id(job: Job, tick: datetime, target: str = "") -> str:
    """Return the deterministic run ID for a scheduled time.

    A scheduled time that recurs because the clock was set back gets a different ID.
    """
    back = job.set_back
    comes_again = back is not None and back.at < tick <= back.until
    key = f"tick after {milliseconds(back.at)}" if back and comes_again else "tick"
    return run_id(job.id, tick, key, target)


def scheduled_values(job: Job, tick: datetime) -> dict[str, str]:
    """Return the `by_schedule` parameter values of the schedules that are due at `tick`.

    If several schedules are due at once, the later one in the job's list wins.
    """
    values: dict[str, str] = {}
    parameters = [it for it in job.spec.parameters if it.by_schedule]
    for expression in job.spec.schedule if parameters else ():
        own = {
            it.name: it.by_schedule[expression] for it in parameters if expression in it.by_schedule
        }
        alone = msgspec.structs.replace(job.spec, schedule=(expression,))
        if own and job_schedule(alone, job.id, job.anchor).between(tick - _SECOND, tick, 1):
            values |= own
    return values


def due_at(job: Job, nominal_time: datetime) -> datetime:
    """Return the earliest start: the scheduled time plus the job's deterministic jitter."""
    delay = jitter_seconds(job.spec.jitter_seconds, job.id, milliseconds(nominal_time))
    return nominal_time + timedelta(seconds=delay)


@lru_cache(maxsize=20_000)
def pace(schedule: tuple[str, ...], timezone: str) -> int | None:
    """Return the seconds between two consecutive scheduled times; None for fewer than two.

    It uses the first two after midnight on a Monday, so `*/5 8-17 * * *` gives 300.
    """
    ticks = compile_all(schedule, timezone, anchor=_MONDAY).iterate(_MONDAY)
    first, second = (*islice(ticks, 2), None, None)[:2]
    return round((second - first).total_seconds()) if first and second else None
