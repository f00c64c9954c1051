"""The job form's checkboxes for `notify.on` and `notify.channels`. No I/O.

The boxes show the entries in effect, but the field is empty for a job that inherits them from the
cluster. `settle_boxes` converts the boxes to the fields, for the rest of the form's code.
"""

from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final

from croncord.domain.fields import write_fields
from croncord.domain.jobs.field_table import TITLES, value_of
from croncord.domain.model import JobSpec
from croncord.domain.notifications.inherited import CHANNELS, ENTRY, EVENTS
from croncord.domain.notifications.model import NotifySettings
from croncord.domain.notifications.routing import inherited_channels
from croncord.errors import FieldError
from croncord.service.auth.rbac import Caller
from croncord.text.parsing import parse_list
from croncord.web.format import notification_kind
from croncord.web.pages.jobs.form import Typed, fields_from, listed

EVENT_OF_FIELD: Final = MappingProxyType(
    {
        "heartbeat": "late",
        "expect_within_seconds": "late",
        "notify.too_long_seconds": "too_long",
        "must_end_by": "too_long",
    }
)
"""The event that setting a field turns on."""


def inherited_by_form(
    typed: Typed, caller: Caller, settings: NotifySettings
) -> dict[str, Sequence[str]]:
    """Return what the empty lists of the form's job stand for, by field."""
    tags = typed.chosen("tags")
    # Typing another team's tag must not reveal its routing rules.
    channels = settings.channels
    if caller.may_job("edit", tags):
        channels = inherited_channels(typed.get("name"), tags, settings)
    return {EVENTS: settings.on, CHANNELS: channels}


def settle_boxes(
    typed: Typed, opened: JobSpec | None, inherited: Mapping[str, Sequence[str]]
) -> None:
    """Set both fields from the submitted boxes. `opened` is the job that the form was opened on.

    Selecting exactly the inherited entries makes the job follow the defaults again.
    """
    before = write_fields(opened) if opened else {}
    for name, entries in inherited.items():
        _settle(typed, name, before, entries)


def _settle(typed: Typed, name: str, before: Mapping[str, Any], inherited: Sequence[str]) -> None:
    own = value_of(before, name)
    ticked = typed.chosen(name)
    # What the job inherits may have changed since. A form without boxes, such as the review, has no
    # such field.
    hidden = typed.values.pop(f"inherited.{name}", None)
    shown = inherited if hidden is None else parse_list(hidden)
    if hidden and not ticked and not typed.ticked("notify.muted"):
        advice = f"to send nothing, select “{TITLES['notify.muted']}”"
        typed.problems.append(FieldError(name, f"select at least one {ENTRY[name]}; {advice}"))
        return
    ticked = ticked or list(shown)
    if name == EVENTS:
        ticked = _with_new_alerts(typed, before, ticked)
    if set(ticked) == set(own or shown):
        ticked = own
    elif set(ticked) == set(inherited):
        ticked = []
    elif not own and (unseen := [it for it in inherited if it not in (*shown, *ticked)]):
        # For example, a tag that was typed into the form has a routing rule.
        ticked += unseen
        typed.notes.append(f"Also selected, because the job would inherit it: {', '.join(unseen)}.")
    typed.values[name] = ", ".join(map(listed, ticked))


def _with_new_alerts(typed: Typed, before: Mapping[str, Any], ticked: list[str]) -> list[str]:
    """Turn on each event at most once for a form, so that the user can turn it off again."""
    turned_on = typed.chosen("turned_on")
    for event in _events_of_changed_fields(fields_from(Typed(typed.values)), before):
        if event not in (*ticked, *turned_on):
            ticked, turned_on = [*ticked, event], [*turned_on, event]
            typed.notes.append(f"The alert “{notification_kind(event)}” was turned on.")
    typed.values["turned_on"] = ", ".join(turned_on)
    return ticked


def _events_of_changed_fields(fields: dict[str, Any], before: Mapping[str, Any]) -> Iterator[str]:
    for name, event in EVENT_OF_FIELD.items():
        if (value := value_of(fields, name)) and value != value_of(before, name):
            yield event
