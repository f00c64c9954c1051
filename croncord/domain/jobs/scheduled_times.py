"""The ticks of a job: its schedules, bounded by `start_at` and `end_at`."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import islice

import msgspec

from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.policy import jitter_seconds
from croncord.domain.runs.record import milliseconds, run_id
from croncord.schedule import Schedule, compile_all

_SECOND = timedelta(seconds=1)
_MONDAY = datetime(2026, 1, 5, tzinfo=UTC)


def job_schedule(spec: JobSpec, job_id: str, anchor: datetime) -> Schedule:
    """Compile all expressions of a job; `H` is drawn from its id. Raises ScheduleError."""
    return compile_all(spec.schedule, spec.timezone, spec.dst, anchor=anchor, hash_key=job_id)


def ticks_after(
    spec: JobSpec, job_id: str, anchor: datetime, after: datetime
) -> Iterator[datetime]:
    """Yield the nominal times strictly after `after`, in order, while the job lasts."""
    if spec.start_at is not None:
        after = max(after, spec.start_at - timedelta(milliseconds=1))
    for tick in job_schedule(spec, job_id, anchor).iterate(after):
        if spec.end_at is not None and tick >= spec.end_at:
            return
        yield tick


def undecided_ticks(job: Job) -> Iterator[datetime]:
    """Yield the ticks that a job is still to have, in order, from `next_due` on."""
    if job.next_due is None:
        return
    just_before = job.next_due - timedelta(milliseconds=1)
    done = job.set_back.done if job.set_back else ()
    for tick in ticks_after(job.spec, job.id, job.anchor, just_before):
        if tick not in done:
            yield tick


def first_tick(spec: JobSpec, job_id: str, anchor: datetime, after: datetime) -> datetime | None:
    """Return the first nominal time strictly after `after`, None when there is none."""
    return next(ticks_after(spec, job_id, anchor, after), None)


def first_undecided(spec: JobSpec, old: Job | None, job_id: str, at: datetime) -> datetime | None:
    """Return the first tick of a job that gets a new schedule at `at`.

    Ticks are decided a little ahead of their time; one that is decided is not due again.
    """
    decided = old.decided_until if old is not None else None
    return first_tick(spec, job_id, at, at if decided is None else max(at, decided))


def tick_run_id(job: Job, tick: datetime, target: str = "") -> str:
    """Return the identity of a tick's run: the same whoever decides it.

    A tick that comes again, because the clock was set back, has another one than at first.
    """
    back = job.set_back
    comes_again = back is not None and back.at < tick <= back.until
    key = f"tick after {milliseconds(back.at)}" if back and comes_again else "tick"
    return run_id(job.id, tick, key, target)


def scheduled_values(job: Job, tick: datetime) -> dict[str, str]:
    """Return the values that parameters have at a tick because of the schedules that make it due.

    Of two that fall on one instant the later one in the job counts.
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
    """When the tick may start: its nominal time plus the job's jitter, the same on every node."""
    delay = jitter_seconds(job.spec.jitter_seconds, job.id, milliseconds(nominal_time))
    return nominal_time + timedelta(seconds=delay)


@lru_cache(maxsize=20_000)
def pace(schedule: tuple[str, ...], timezone: str) -> int | None:
    """Return the seconds between two ticks that follow each other; None for fewer than two.

    Measured from a Monday's first midnight on, so `*/5 8-17 * * *` has a pace of 300.
    """
    ticks = compile_all(schedule, timezone, anchor=_MONDAY).iterate(_MONDAY)
    first, second = (*islice(ticks, 2), None, None)[:2]
    return round((second - first).total_seconds()) if first and second else None
