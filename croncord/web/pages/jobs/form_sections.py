"""The collapsible sections of the job form, and summaries of their values. No I/O."""

from typing import Final, NamedTuple

from croncord.domain.jobs.field_table import FIELDS, JobField, Kind
from croncord.web.pages.jobs import parameter_rows, wait_rows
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
    "container": Section(
        "Container",
        "image, command, volumes, network",
        ("container.image", "container.command", "container.volumes"),
    ),
    "after": Section("Dependencies", "run after other jobs", ("after",)),
    "wait": Section(
        "Waiting", "wait for files or for jobs with their own schedules", ("wait_for",)
    ),
    "business": Section(
        "Business days", "working week, holidays, business date", ("business_days.calendars",)
    ),
    "where": Section("Placement", "nodes, labels, every node", ("target.nodes",)),
    "rollout": Section(
        "Fan-out and rollout", "one run per item, canary, batch size", ("for_each.items",)
    ),
    "trouble": Section("Timeouts and retries", "timeout, concurrency policy, missed runs, retries"),
    "exit_codes": Section("Exit codes", "warning, nothing to do, no retry"),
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
