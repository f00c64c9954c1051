"""Fields of a job as people write them, in files, forms and requests, turned into those that it has.

`timeout_seconds = "5 min"`, `end_at = 2027-01-31`, one expression for a list of them. What cannot be read is left
as it is, for the validation to tell.
"""

import contextlib
from collections.abc import Mapping
from datetime import date
from typing import Any, Final

from croncord.domain.job_fields import Kind, fields_of_kind
from croncord.domain.parameters import with_texts
from croncord.errors import ScheduleError
from croncord.schedule import as_typed, instant_in
from croncord.typed_text import seconds_in

_SPANS: Final = tuple(name.rpartition(".")[::2] for name in fields_of_kind(Kind.SPAN))
_SPAN_CHARACTERS_MAX: Final = 200


def plain_fields(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields with lengths of time in seconds, times in UTC and schedules in a list."""
    plain = dict(fields)
    for group, name in _SPANS:
        holder = plain.get(group) if group else plain
        text = holder.get(name) if isinstance(holder, Mapping) else None
        if holder and isinstance(text, str) and len(text) <= _SPAN_CHARACTERS_MAX:
            with contextlib.suppress(ValueError):
                plain |= _put(group, holder, name, seconds_in(text))
    for name in ("start_at", "end_at"):
        if isinstance(text := plain.get(name), str | date):
            with contextlib.suppress(ScheduleError):
                zone = plain.get("timezone", "UTC")
                plain[name] = instant_in(text, zone, is_end=name == "end_at")
    if "parameters" in plain:
        plain["parameters"] = with_texts(plain["parameters"])
    schedule = plain.get("schedule")
    if isinstance(schedule, str):
        schedule = [schedule]
    if isinstance(schedule, list | tuple):
        plain["schedule"] = [as_typed(e) if isinstance(e, str) else e for e in schedule]
    return plain


def _put(group: str, holder: Mapping[str, Any], name: str, value: int) -> dict[str, Any]:
    return {group: {**holder, name: value}} if group else {name: value}
