"""Summaries of the values in the groups and sections of the job form. No I/O."""

from typing import Final

from croncord.domain.jobs.field_groups import GROUPS, Group, Section
from croncord.domain.jobs.field_table import JobField, Kind
from croncord.web.pages.jobs import parameter_rows, wait_rows
from croncord.web.pages.jobs.form import DEFAULTS, Typed

_VALUE_CHARACTERS: Final = 60


def summaries(typed: Typed) -> dict[str, str]:
    """Describe the values that differ from the defaults, by key of group or section."""
    basics, *others = GROUPS
    # The first section is never collapsed.
    sections = [*basics.sections[1:], *(it for group in others for it in group.sections)]
    parts: list[Group | Section] = [*others, *sections]
    return {part.key: _summary_of(part.fields, typed) for part in parts}


def is_for_scripts(fields: list[JobField], typed: Typed) -> bool:
    """Whether the form hides these fields for a heartbeat job. A value to remove stays visible."""
    return not (any(it.applies_to_heartbeats for it in fields) or _summary_of(fields, typed))


def _summary_of(fields: list[JobField], typed: Typed) -> str:
    return " · ".join(filter(None, (_summary(field, typed) for field in fields)))


def _summary(field: JobField, typed: Typed) -> str:
    if field.name == "parameters":
        return _shorten(", ".join(row["name"] for row in parameter_rows.read_rows(typed.values)))
    if field.name == "wait_for":
        conditions = wait_rows.read_rows(typed.values)
        return _shorten(", ".join(it["job"] or it["file"] for it in conditions))
    text = typed.get(field.name).strip()
    if text in ("", DEFAULTS[field.name]):
        return ""
    if field.typed.kind is Kind.TICK:
        return field.title
    if field.typed.kind is Kind.SPAN and text.isdecimal():
        text += " s"
    lines = dict(field.words).get(text, text).splitlines()
    if field.name == "environment":
        lines = [line.partition("=")[0] for line in lines]
    return f"{field.title}: {_shorten(', '.join(filter(None, lines)))}"


def _shorten(text: str) -> str:
    return text if len(text) <= _VALUE_CHARACTERS else f"{text[:_VALUE_CHARACTERS]}…"
