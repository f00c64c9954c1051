"""The collapsible sections of the job form, and summaries of their values. No I/O."""

from typing import Final, NamedTuple

from croncord.domain.jobs.field_table import FIELDS, JobField, Kind
from croncord.web.pages.jobs import parameter_rows
from croncord.web.pages.jobs.form import DEFAULTS, Typed

_VALUE_CHARACTERS: Final = 60


class Section(NamedTuple):
    title: str
    contents: str
    """Shown instead of the summary while all fields have their defaults."""
    custom: tuple[str, ...] = ()
    """The fields that the template renders itself. The field table assigns the others."""


SECTIONS: Final = {
    "what": Section("General", "description, tags, owner", ("description", "tags")),
    "after": Section("Dependencies", "run after other jobs", ("after",)),
    "where": Section("Placement", "nodes, labels, every node", ("target.nodes",)),
    "trouble": Section("Timeouts and retries", "timeout, concurrency policy, missed runs, retries"),
    "notify": Section(
        "Notifications", "channels, missed-run alerts, deadlines", ("notify.channels", "notify.on")
    ),
    "environment": Section(
        "Environment", "variables, secrets, directory, user", ("environment", "secrets")
    ),
    "parameters": Section(
        "Parameters", "values that you enter when you start a run", ("parameters",)
    ),
    "approval": Section("Approvals", "a second user confirms a run"),
    "when": Section("Advanced scheduling", "calendars, locks, start and end dates", ("calendars",)),
    "limits": Section("Limits", "memory, CPU, processes, log size, priority, retention"),
}


def fields_in(section: str) -> list[JobField]:
    return [it for it in FIELDS if it.section == section or it.name in SECTIONS[section].custom]


def summaries(typed: Typed) -> dict[str, str]:
    """Describe the values of each section that differ from the defaults."""
    return {
        section: " · ".join(filter(None, (_summary(it, typed) for it in fields_in(section))))
        for section in SECTIONS
    }


def _summary(field: JobField, typed: Typed) -> str:
    if field.name == "parameters":
        return _shorten(", ".join(row["name"] for row in parameter_rows.read_rows(typed.values)))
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
