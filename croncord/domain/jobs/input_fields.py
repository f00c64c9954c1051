"""Normalization of the short forms of job fields in files, forms and requests.

Examples: `timeout = "5 min"`, `end_at = 2027-01-31`, or one expression instead of a list.
Invalid values are left unchanged for validation to report.

`fail_on_text` and `warn_on_text` also accept one text without a list.
"""

import contextlib
import re
from collections.abc import Mapping
from datetime import date, time
from decimal import Decimal
from typing import Any, Final

from croncord.domain.fields import field_types, merge_patch
from croncord.domain.jobs.container_rules import NETWORK_NAME_HINT
from croncord.domain.jobs.field_table import LOG_TEXTS, Kind, fields_of_kind
from croncord.domain.jobs.field_text import dependency, parse_command, wait_condition
from croncord.domain.jobs.misread_values import DEADLINE_FIELDS
from croncord.domain.jobs.parameters import as_text, with_texts
from croncord.domain.model import Container, JobSpec
from croncord.domain.spellings import SECONDS_SUFFIX, standard_spelling
from croncord.errors import FieldError, ScheduleError
from croncord.schedule import as_typed, instant_in
from croncord.text.parsing import BOM

_DURATIONS: Final = frozenset(fields_of_kind(Kind.SPAN))
_CLOCK_FIELDS: Final = (*DEADLINE_FIELDS, "day_starts_at")
_WHOLE_MINUTE: Final = re.compile(r"([0-9]{1,2}:[0-9]{2}):00")
_OPTIONAL_TEXTS: Final = ("description", "owner")
_OPTIONAL_FIELDS: Final = frozenset(field_types(JobSpec)) - {"name", "script"}
_RUNTIME_OPTIONS: Final = {
    "entrypoint": "container.command or container.use_entrypoint",
    "networks": "container.network_name",
    "env": "environment",
    "workdir": "working_directory",
    "memory": "limits.memory_bytes",
    "cpus": "limits.cpu_percent",
}
_DEFAULT_JOB: Final = JobSpec(name="", script="")
DEFAULT_RETRY_CAP: Final = _DEFAULT_JOB.retries.max_delay_seconds


def plain_fields(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields with durations in seconds, times in UTC and schedules in a list."""
    plain = expand_short_forms(fields)
    plain |= {name: "" for name in _OPTIONAL_TEXTS if plain.get(name, "") is None}
    for name in ("start_at", "end_at"):
        if isinstance(text := plain.get(name), str | date):
            with contextlib.suppress(ScheduleError):
                zone = plain.get("timezone", "UTC")
                plain[name] = instant_in(text, zone, is_end=name == "end_at")
    for name in _CLOCK_FIELDS:  # TOML's own time of day has seconds
        given = plain.get(name)
        if isinstance(given, str | time) and (clock := _WHOLE_MINUTE.fullmatch(str(given))):
            plain[name] = clock[1]
    if "parameters" in plain:
        plain["parameters"] = with_texts(plain["parameters"])
    schedule = plain.get("schedule")
    if isinstance(schedule, str):
        schedule = [schedule]
    if isinstance(schedule, list | tuple):
        plain["schedule"] = [as_typed(e) if isinstance(e, str) else e for e in schedule]
    return plain


def has_implied_retry_cap(fields: Mapping[str, Any]) -> bool:
    """Whether a stored job's `retries.max_delay_seconds` is only the default, raised to the delay."""
    retries = fields.get("retries", {})
    cap: int = retries.get("max_delay_seconds", 0)
    return cap > DEFAULT_RETRY_CAP and cap == retries.get("delay_seconds")


def merge_job_patch(fields: Mapping[str, Any], patch: Mapping[str, Any]) -> dict[str, Any]:
    """Apply a JSON merge patch to a stored job. A raised retry cap keeps following the delay."""
    change = expand_short_forms(patch)
    merged: dict[str, Any] = merge_patch(fields, change)
    new = change.get("retries")
    given = new if isinstance(new, Mapping) else {}
    if (
        has_implied_retry_cap(fields)
        and "delay_seconds" in given
        and "max_delay_seconds" not in given
    ):
        del merged["retries"]["max_delay_seconds"]
    return merged


def expand_short_forms(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields with `retries: 3`, `after: [a, b]` and `PORT: 8080` in their full form."""
    full = dict(fields)
    if _is_number(retries := full.get("retries")):
        full["retries"] = {"count": retries}
    for name, parse in (("after", dependency), ("wait_for", wait_condition)):
        if isinstance(entries := full.get(name), str):
            entries = [entries]
        if isinstance(entries, list | tuple):
            full[name] = [parse(it) if isinstance(it, str) else it for it in entries]
    full |= {name: [full[name]] for name in LOG_TEXTS if isinstance(full.get(name), str | int)}
    if isinstance(fan_out := full.get("for_each"), list | tuple):
        fan_out = {"items": fan_out}
    if isinstance(fan_out, Mapping) and isinstance(items := fan_out.get("items"), list | tuple):
        full["for_each"] = {**fan_out, "items": [*map(_item_text, items)]}
    if isinstance(variables := full.get("environment"), Mapping):
        full["environment"] = {
            name: as_text(value) if _is_number(value) and name not in _OPTIONAL_FIELDS else value
            for name, value in variables.items()
        }
    if "container" in full:
        full["container"] = _full_container(full["container"])
    return standard_spelling(JobSpec, full)


def _item_text(item: Any) -> Any:
    if isinstance(item, str):
        return item.removeprefix(BOM) or item  # the first line of a file
    return as_text(item) if _is_number(item) or type(item) is date else item


def _full_container(container: Any) -> Any:
    """Expand `container: IMAGE`, `user: 1000`, and a command or arguments on one line."""
    if isinstance(container, str):
        return {"image": container}
    if not isinstance(container, Mapping):
        return container
    full = dict(container)
    for name in ("command", "args"):
        if isinstance(line := full.get(name), str):
            with contextlib.suppress(ValueError):
                full[name] = parse_command(line)
    if type(full.get("user")) is int:
        full["user"] = str(full["user"])
    return full


def misplaced_field_warnings(spec: JobSpec) -> list[str]:
    """Warn of variables and labels that are named like a job field that the job does not set."""
    optional = _OPTIONAL_FIELDS | {"script"} if spec.runs_image_alone else _OPTIONAL_FIELDS
    unset = {it for it in optional if getattr(spec, it) == getattr(_DEFAULT_JOB, it)}
    tables = {"environment": spec.environment, "target.labels": spec.target.labels}
    return [
        f"`{name}` {_misplaced(table)}."
        for table, names in tables.items()
        for name in names
        if name in unset or name + SECONDS_SUFFIX in unset
    ]


def explain_error(error: FieldError) -> FieldError:
    """Return the error, with more help if it is about a time, a container or a misplaced job field."""
    field = error.field
    message = error.message
    table, _, name = field.rpartition(".")
    if field + SECONDS_SUFFIX in _DURATIONS:
        message = f"cannot be combined with {name}{SECONDS_SUFFIX}; use only one of them"
    elif field == "retries":
        message += ", or a number without quotes, such as 3"
    elif field in fields_of_kind(Kind.SHARE):
        message = message.replace(", or ", " without quotes, or ")
    elif field in _CLOCK_FIELDS and message.startswith("must be text"):
        # Quotes alone would turn 630 into seconds, and YAML 1.1 has already turned 6:30 into 390.
        duration = ' or a duration such as "2h"' if field in DEADLINE_FIELDS else ""
        message = f'must be a time of day such as "06:30"{duration}, in quotes'
    elif field in _DURATIONS:
        message += " (seconds), or a duration such as 1h30m"
    elif field in fields_of_kind(Kind.SIZE):
        message += " (bytes), or a size such as 512M"
    elif table in ("environment", "target.labels") and name in _OPTIONAL_FIELDS:
        message += f". `{name}` {_misplaced(table)}"
    else:
        message = _container_help(table, name, message)
    return FieldError(field, message)


def _container_help(table: str, name: str, message: str) -> str:
    known = field_types(Container)
    if not table and name in known and name not in ("command", "user"):
        return f"unknown field; did you mean container.{name}?"
    if table != "container":
        return message
    if name in ("command", "args") and message.startswith("must be a list"):
        return (
            'must be a list such as ["report", "-v"], or one line with closed quotes and no shell '
            "operators; for pipes and redirections, use a script"
        )
    if name in known:
        return f"{message}; {NETWORK_NAME_HINT}" if name == "network" else message
    return _unknown_container_field(name, message)


def _unknown_container_field(name: str, message: str) -> str:
    known = field_types(Container)
    if not field_types(JobSpec).keys().isdisjoint((name, name + SECONDS_SUFFIX)):
        return _misplaced("container")
    if name in _RUNTIME_OPTIONS:
        return f"unknown field; use the job field {_RUNTIME_OPTIONS[name]}"
    if message == "unknown field":
        message = (
            f"unknown field; a container has only {', '.join(known)}, and no privileged mode or "
            "other runtime options"
        )
    return message


def _misplaced(table: str) -> str:
    return (
        f"is inside [{table}], so it does not set the job field of that name. "
        "To set the field, move the line above the job's first table (in YAML or JSON, to the job's top level)"
    )


def _is_number(value: object) -> bool:
    return isinstance(value, int | float | Decimal) and not isinstance(value, bool)
