"""The page of job fields, from `JobSpec` and the table of its options."""

import re
from collections.abc import Iterator
from typing import Any, Final

import msgspec
from msgspec import inspect

from croncord.domain.jobs import validation
from croncord.domain.jobs.field_groups import GROUPS, Section
from croncord.domain.jobs.field_table import JobField, Kind
from croncord.domain.model import SCRIPT_BYTES_MAX, JobSpec, Origin
from croncord.domain.retention import RetentionLimits
from croncord.domain.spellings import SECONDS_SUFFIX, SIZE_SUFFIXES
from croncord.text.parsing import size_text
from docs.generate.cli import command_parser, option_text
from docs.generate.docstrings import describe
from docs.generate.markdown import Page, code, codes, require_all, see, sentence, table

INTRODUCTION: Final = """
These fields have the same names in job files and in the HTTP API. A dot stands for a nested field, and `[]` for the
entries of a list. The options are those of `job create` and `job edit`; in `job edit`, an option for a list replaces
the whole list. A duration is a number of seconds or text such as `90s` or `1h30m`. A size is a number of bytes or text
such as `512M`: `K`, `M`, `G`, `T` and `KiB`, `MiB` and so on are powers of 1,024, and `kB`, `MB` and so on powers of 1,000.
"""
_RETENTION: Final = RetentionLimits()
_IMPLIED: Final = {
    "script": "required without `container.image` or `heartbeat`",
    "ping_grace_seconds": "`1h` with a schedule",
    "container.user": "the image's `USER`",
    "container.args": "the image's `CMD`",
    "container.shm_size": "64 MiB",
    "user": "the user that runs the node",
    "working_directory": "the user's home directory",
    "target.nodes": "any node",
    "notify.on": "the cluster's events",
    "notify.channels": "the cluster's channels",
    "wait_until": "`24h`, or none with `@after-end`",
    "retention.runs": f"the cluster's, or {_RETENTION.runs_per_job:,}",
    "retention.failures": f"the cluster's, or {_RETENTION.failures_per_job:,}",
    "retention.days": f"the cluster's, or {_RETENTION.days:,}",
    "retention.bytes": f"the cluster's, or {size_text(_RETENTION.bytes_per_job)}",
}
"""What applies to a field that is not set, where its default value does not say so."""
_VALIDATED: Final = {
    "script": f"text, up to {size_text(SCRIPT_BYTES_MAX)}",
    "schedule": f"one expression, or a list of up to {validation.SCHEDULES_MAX}",
    "environment": f"map, up to {validation.ENVIRONMENT_ENTRIES_MAX} entries and "
    f"{size_text(validation.ENVIRONMENT_BYTES_MAX)}",
    "ionice": "text",
    "umask": "text",
}
"""The fields whose limits are in validation or in a pattern."""
_OTHER_OPTIONS: Final = {"script": ("--script", "--command"), "name": ()}
_GUIDES: Final = {
    "heartbeat": "automate/heartbeats",
    "ping_grace_seconds": "automate/heartbeats",
    "schedule": "start/schedules#cron-syntax",
    "timezone": "start/schedules#time-zones",
    "tags": "secure/users#roles",
    "timeout_seconds": "jobs/retries#timeouts",
    "kill_grace_seconds": "jobs/retries#timeouts",
    "secrets": "jobs/secrets",
    "approve_in_workflow": "workflows/dependencies#approving-a-step",
    "recovery": "reference/problems#what-closes-a-failure",
    "notify.on": "reference/events",
    "limits.files_bytes": "jobs/outputs#artifacts",
    "autonomous": "jobs/autonomous",
    "run_like": "reference/adoption#environment",
    "calendars": "jobs/calendars",
    "paused": "jobs/pausing",
    "day_starts_at": "workflows/waiting#business-dates",
    "rollout.first": "workflows/fan-out#rollouts",
    "rollout.batch": "workflows/fan-out#rollouts",
    "rollout.pause_seconds": "workflows/fan-out#rollouts",
    "rollout.max_failures": "workflows/fan-out#rollouts",
}
"""The fields that their section's guide does not explain."""
_HEAD: Final = ("Field", "Option", "Values", "Default", "Description")
_SHOWN_IN_COLUMNS: Final = re.compile(r"; (repeatable|default[: ][^;]*)")
_SIMPLE: Final[dict[type, str]] = {
    inspect.BoolType: "`true`, `false`",
    inspect.DateTimeType: "date or time",
    inspect.DictType: "map",
}


def page() -> Page:
    blocks = ["# Job fields", INTRODUCTION]
    fields = dict(_leaves(inspect.type_info(JobSpec)))
    for group in GROUPS:
        blocks.append(f"## {group.title}")
        for section in group.sections:
            blocks += _section(section, fields)
    origin = [
        [code(name), "", _values(name, it.type), _default(name, it), describe(Origin, it.name)]
        for name, it in fields.items()
        if name.startswith("origin.")
    ]
    grouped = [it.name for group in GROUPS for it in group.fields]
    require_all((it for it in fields if not it.startswith("origin.")), grouped, "field_groups.py")
    about = see("An import sets `origin`, the source of the job.", "automate/import")
    return [*blocks, "## Imported jobs", about, table(_HEAD, origin)]


def _leaves(struct: inspect.Type, prefix: str = "") -> Iterator[tuple[str, inspect.Field]]:
    assert isinstance(struct, inspect.StructType)
    for field in struct.fields:
        name, kind = prefix + field.encode_name, _bare(field.type)
        if isinstance(kind, inspect.StructType):
            yield from _leaves(kind, f"{name}.")
        else:
            yield name, field


def _bare(kind: inspect.Type) -> inspect.Type:
    return kind.type if isinstance(kind, inspect.Metadata) else kind


def _section(section: Section, fields: dict[str, inspect.Field]) -> Page:
    rows = []
    for it in section.fields:
        field = fields[it.name]
        about = see(sentence(_SHOWN_IN_COLUMNS.sub("", it.about), of=it.name), _GUIDES.get(it.name))
        values, default = _values(it.name, field.type), _default(it.name, field)
        rows += [
            [code(it.name), _options(it), values, default, about],
            *_entry_rows(it.name, field),
        ]
    guide = "" if section.page == "reference/job-fields" else see("", section.page)
    return [f"### {section.title}", guide, table(_HEAD, rows)]


def _entry_rows(list_name: str, field: inspect.Field) -> Iterator[list[str]]:
    """Yield the fields of a list's entries, if they have any."""
    kind = _bare(field.type)
    if isinstance(kind, inspect.VarTupleType) and isinstance(kind.item_type, inspect.StructType):
        for name, it in _leaves(kind.item_type, f"{list_name}[]."):
            about = describe(kind.item_type.cls, it.name)
            yield [code(name), "", _values(name, it.type), _default(name, it), about]


def _options(field: JobField) -> str:
    actions = command_parser("job", "create")._actions
    options = _OTHER_OPTIONS.get(field.name, (field.option,))
    found = (it for option in options for it in actions if option in it.option_strings)
    if field.typed.kind is Kind.CHOICE or field.name == "notify.on":  # the next column lists them
        return code(field.option)
    return ", ".join(map(option_text, found))


def _values(name: str, kind: inspect.Type) -> str:
    """Describe a field's type with its limits."""
    if name in _VALIDATED:
        return _VALIDATED[name]
    match kind := _bare(kind):
        case inspect.UnionType(types=[first, second, *_]):
            share = ", or a percentage" if isinstance(second, inspect.StrType) else ""
            return _values(name, first) + share
        case inspect.LiteralType(values=values):
            return codes(str(it) for it in values if it != "")
        case inspect.IntType() | inspect.FloatType():
            return f"{_number(name, kind.ge)} to {_number(name, kind.le)}"
        case inspect.StrType() | inspect.VarTupleType():
            return _text_or_list(name, kind)
    return _SIMPLE[type(kind)]


def _text_or_list(name: str, kind: inspect.StrType | inspect.VarTupleType) -> str:
    limit = f", up to {kind.max_length:,}" if kind.max_length else ""
    if isinstance(kind, inspect.StrType):
        return f"text{limit} characters" if limit else "text"
    if isinstance(kind.item_type, inspect.LiteralType | inspect.IntType):
        return f"list of {_values(name, kind.item_type)}"
    return f"list{limit} entries" if limit else "list"


def _number(name: str, value: float | None) -> str:
    assert value is not None, f"{name} has no limit"
    if name.endswith(SIZE_SUFFIXES):
        return size_text(int(value))
    if not name.endswith(SECONDS_SUFFIX):
        return f"{value:,.0f}"
    for unit, seconds in (("d", 86400), ("h", 3600), ("m", 60)):
        if value and not value % seconds:
            return f"{value // seconds}{unit}"
    return f"{value}s"


def _default(name: str, field: inspect.Field) -> str:
    if name in _IMPLIED:
        return _IMPLIED[name]
    if field.required:
        return "required"
    value: Any = field.default
    if isinstance(value, bool):
        return code(str(value).lower())
    if isinstance(value, int | float):
        return _number(name, value)
    if not value or value is msgspec.NODEFAULT:  # the latter is an empty map
        return "none"
    return codes(map(str, value)) if isinstance(value, tuple) else code(value)
