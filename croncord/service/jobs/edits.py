"""Diffs of a job edit: fields, script lines and the next day's scheduled times."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from itertools import islice, takewhile
from typing import Any

from croncord.domain.calendar_model import Calendar
from croncord.domain.fields import write_fields
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobSpec
from croncord.operations import Json
from croncord.operations.jobs import FieldChange, JobVersion, TickChanges
from croncord.service.jobs.views import job_definition, spec_json
from croncord.text.diff import unified_diff
from croncord.text.timestamps import iso_utc

_DAY = timedelta(days=1)
_TICKS_MAX = 2000
_SHOWN_MAX = 50
_LINES_MAX = 1000


def tick_changes(
    spec: JobSpec, old: Job | None, calendars: Mapping[str, Calendar], now: datetime
) -> TickChanges:
    """Compare a job's current scheduled times with those it would have if saved now."""
    new_ticks = _ticks(Timetable.if_saved(spec, old, calendars, now), now)
    old_ticks = _ticks(Timetable(old, calendars), now) if old else []
    until = now + _DAY
    for ticks in (new_ticks, old_ticks):
        if len(ticks) == _TICKS_MAX:
            until = min(until, ticks[-1])
    added = sorted(tick for tick in set(new_ticks) - set(old_ticks) if tick <= until)
    removed = sorted(tick for tick in set(old_ticks) - set(new_ticks) if tick <= until)
    return TickChanges(
        until=iso_utc(until),
        added=[iso_utc(tick) for tick in added[:_SHOWN_MAX]],
        removed=[iso_utc(tick) for tick in removed[:_SHOWN_MAX]],
        added_count=len(added),
        removed_count=len(removed),
    )


def _ticks(timetable: Timetable, now: datetime) -> list[datetime]:
    ticks = takewhile(lambda tick: tick <= now + _DAY, timetable.upcoming(now))
    return list(islice(ticks, _TICKS_MAX))


def version_views(kept: Sequence[Job], commits: Mapping[int, str]) -> list[JobVersion]:
    """Return job versions, newest first, each with its diff from the previous version."""
    versions = []
    before: Json | None = None
    for job in kept:
        complete = _all_fields(job.spec)
        diff = [] if before is None else _diff(before, complete)
        changed = [change.field for change in diff]
        versions.append(
            JobVersion.of(
                job,
                changed=changed,
                diff=diff,
                definition=job_definition(job.spec),
                commit=commits.get(job.version),
            )
        )
        before = complete
    return versions[::-1]


def field_changes(before: JobSpec, after: JobSpec) -> list[FieldChange]:
    return _diff(_all_fields(before), _all_fields(after))


def _all_fields(spec: JobSpec) -> Json:
    return {**write_fields(spec), **spec_json(spec)}  # which omits unset newer fields


def _diff(before: Json, after: Json) -> list[FieldChange]:
    return [_change(name, before[name], it) for name, it in after.items() if before[name] != it]


def _change(name: str, before: Any, after: Any) -> FieldChange:
    if name == "script":
        return FieldChange(field=name, before=None, after=None, lines=_lines(before, after))
    return FieldChange(field=name, before=before, after=after, lines=None)


def _lines(before: str, after: str) -> list[str]:
    diff = unified_diff(before.splitlines(), after.splitlines())
    return list(islice(diff, _LINES_MAX))
