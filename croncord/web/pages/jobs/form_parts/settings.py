"""The entries of “Add a setting”, derived from the field table, and which are in use. No I/O."""

from collections.abc import Collection, Iterator, Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from croncord.domain.jobs.field_groups import GROUPS, Section
from croncord.domain.jobs.field_table import FIELDS, JobField, value_of
from croncord.web.pages.jobs import parameter_rows, url_template, wait_rows
from croncord.web.pages.jobs.form import DEFAULTS, Typed
from croncord.web.pages.jobs.form_parts import run_on
from croncord.web.pages.jobs.form_parts.search_words import search_words

ESSENTIALS: Final = frozenset(
    {"name", "schedule", "timezone", "script", "timeout_seconds", "retries.count"}
)
LATE: Final = "expect_within_seconds"
ALERTS: Final = frozenset(
    {"notify.channels", "notify.on", LATE, "notify.too_long_seconds", "must_end_by"}
)
"""The fields behind the sentence about alerts."""
_FIXED: Final = ESSENTIALS | ALERTS | {"ping_grace_seconds"}
"""The fields that have a place of their own in the form."""
_TOGETHER: Final = MappingProxyType(
    {
        "Approval": ("approver", "approve_in_workflow"),
        "Retry delay": ("retries.delay_seconds", "retries.backoff", "retries.max_delay_seconds"),
        "Nodes": run_on.FIELDS,
        "Log size limit": ("limits.log_bytes", "limits.on_limit"),
        "Container image": ("container.image", "container.command", "container.args"),
        "Container network": ("container.network", "container.network_name"),
        "Depends on": ("after", "after_mode"),
        "Start and end dates": ("start_at", "end_at"),
        "Missed runs": ("misfire.policy", "misfire.window_seconds"),
        "Wait for jobs or files": ("wait_for", "wait_until", "wait_expired"),
        "Business days": ("business_days.calendars", "business_days.week"),
        "Items": ("for_each.items", "for_each.from"),
    }
)
"""Fields that make sense only together, by the title of their setting. Any other is its own."""
_HEADINGS: Final = MappingProxyType(
    {
        "script": "Type of job",
        "environment": "Environment",
        "parameters": "Manual runs",
        "approval": "Manual runs",
        "notify": "Alerts",
        "wait": "Dependencies",
    }
)
"""For the sections whose title would name a field that is not in the list, or only one setting."""


class Setting(NamedTuple):
    """The fields that the user adds to the form in one step."""

    title: str
    heading: str
    page: str
    """The page of the manual, as a path below `/docs/`."""
    names: tuple[str, ...]
    words: str
    """What a search finds it by, apart from its labels and hints."""
    is_for_scripts: bool
    """Whether a heartbeat job has no use for it."""


class Layout(NamedTuple):
    """What one form shows."""

    shown: list[Setting]
    offered: list[tuple[tuple[Setting, ...], Typed]]
    """The other settings of each heading, and only their values, so that a rendering can be reused.

    Their controls are in the page too, because the form must submit every field.
    """
    in_use: frozenset[str]
    """The names of the fields that have a value or an error."""
    has_open_alerts: bool


def layout(typed: Typed, errors: Collection[str], stored: Mapping[str, Any]) -> Layout:
    """Show each setting that has an error, or a value in the form or in the `stored` job.

    The stored job counts because saving would remove its value, as with the form of an old version.
    """
    in_use = {*_typed_fields(typed), *_stored_fields(stored)}
    if run_on.choice_of(typed) != run_on.SELECTED:
        in_use -= {*run_on.FIELDS}  # “Run on” shows them
    in_use.update(errors)
    shown: list[Setting] = []
    offered: dict[str, list[Setting]] = {}
    for setting in SETTINGS:
        if in_use.isdisjoint(setting.names):
            offered.setdefault(setting.heading, []).append(setting)
        else:
            shown.append(setting)
    # A heartbeat job has its late alert below the schedule.
    alerts = ALERTS - {LATE} if typed.ticked("heartbeat") else ALERTS
    with_values = [(tuple(it), _values_of(it, typed)) for it in offered.values()]
    return Layout(shown, with_values, frozenset(in_use), not in_use.isdisjoint(alerts))


def _values_of(settings: list[Setting], typed: Typed) -> Typed:
    names = (name for it in settings for name in it.names)
    return Typed({name: typed.get(name, _DEFAULT_TEXTS.get(name, "")) for name in names})


def _typed_fields(typed: Typed) -> Iterator[str]:
    for name, default in _DEFAULT_TEXTS.items():
        if typed.get(name, default).strip() != default:
            yield name
    if parameter_rows.row_count(typed.values) or parameter_rows.read_rows(typed.values):
        yield "parameters"
    if wait_rows.row_count(typed.values) or wait_rows.read_rows(typed.values):
        yield "wait_for"


def _stored_fields(stored: Mapping[str, Any]) -> Iterator[str]:
    return (name for name, default in _DEFAULT_VALUES.items() if value_of(stored, name) != default)


def _settings_of(section: Section) -> Iterator[Setting]:
    by_title: dict[str, list[JobField]] = {}
    for field in section.fields:
        if field.name not in _FIXED:
            titles = (title for title, names in _TOGETHER.items() if field.name in names)
            by_title.setdefault(next(titles, field.title), []).append(field)
    heading = _HEADINGS.get(section.key, section.title)
    for title, fields in by_title.items():
        names = tuple(it.name for it in fields)
        page = "automate/heartbeats" if "heartbeat" in names else section.page
        is_for_scripts = not any(it.applies_to_heartbeats for it in fields)
        yield Setting(title, heading, page, names, search_words(*names), is_for_scripts)


_DEFAULT_VALUES: Final = {it.name: value_of({}, it.name) for it in FIELDS}
_DEFAULT_TEXTS: Final = {
    **{it.name: DEFAULTS[it.name] for it in FIELDS if it.name in DEFAULTS},
    **dict.fromkeys(url_template.TITLES, ""),
    "call.method": "GET",
}
_CALL_A_URL: Final = Setting(
    "Call a URL",
    _HEADINGS["script"],
    "jobs/recipes",
    tuple(url_template.TITLES),
    search_words("call.url"),
    is_for_scripts=True,
)
SETTINGS: Final = (
    _CALL_A_URL,
    *(it for group in GROUPS for section in group.sections for it in _settings_of(section)),
)
