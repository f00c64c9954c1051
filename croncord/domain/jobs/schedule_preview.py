"""The schedule preview for the API, the web UI and the CLI."""

from datetime import datetime
from typing import TypedDict

from croncord.clock.pacing import paced
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.runs.explanation import when
from croncord.schedule import (
    MONDAY_TO_FRIDAY,
    BusinessCalendar,
    as_typed,
    check_schedule,
    clock_change_notes,
    compile_schedule,
    reading_notes,
    zone_info,
)
from croncord.schedule.explain import explain
from croncord.text.timestamps import iso_utc


class Preview(TypedDict):
    """A schedule's next run times, with a description and warnings."""

    times: list[str]
    """UTC, ISO 8601 with milliseconds and Z."""
    local: list[str]
    """The same times in the schedule's zone, as ISO 8601 with an offset."""
    zone_letters: list[str]
    """The zone abbreviation at each time, such as CET or CEST."""
    description: str
    notes: list[str]


def preview(
    expr: str,
    tz: str,
    after: datetime,
    n: int,
    dst: str = "cron",
    *,
    hash_key: str = "",
    anchor: datetime | None = None,
    business: BusinessCalendar = MONDAY_TO_FRIDAY,
) -> Preview:
    """Return the first `n` scheduled times strictly after `after`, a description and notes.

    `hash_key` and `anchor` are those of an existing job. Without them, `H` uses an empty key and
    `@every` counts from `after`. Raises ScheduleError for a schedule that a job could not be saved
    with.
    """
    expr = as_typed(expr)
    check_schedule(expr, tz, dst, business=BusinessCalendar(business.week))
    schedule = compile_schedule(
        expr, tz, dst, anchor=anchor or after, hash_key=hash_key, business=business
    )
    zone = zone_info(tz)
    due = [at for at, _ in zip(schedule.iterate(after), range(n), strict=False)]
    local = [at.astimezone(zone) for at in due]
    return Preview(
        times=[iso_utc(at) for at in due],
        local=[at.isoformat(timespec="seconds") for at in local],
        zone_letters=[at.tzname() or "" for at in local],
        description=explain(expr, hash_key, timezone=tz),
        notes=reading_notes(expr, hash_key)
        + clock_change_notes(expr, tz, after, dst, hash_key=hash_key, business=business),
    )


async def schedule_notes(timetable: Timetable, now: datetime) -> list[str]:
    """Return the notes about all expressions of a job, and about its end."""
    spec = timetable.job.spec
    key = timetable.job.id
    notes = []
    async for expr in paced(spec.schedule):
        notes += reading_notes(expr, key)
        notes += clock_change_notes(
            expr, spec.timezone, now, spec.dst, hash_key=key, business=timetable.business
        )
    if spec.end_at is not None and spec.end_at > now and timetable.has(spec.end_at):
        notes.append(
            f"There is no run at {when(spec.end_at)}, because end_at itself is excluded. "
            "To include that run, set a later end."
        )
    return list(dict.fromkeys(notes))
