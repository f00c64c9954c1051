"""The job form's checkboxes for `notify.on`. No I/O.

The boxes show the events in effect, but the field is empty for a job that follows the cluster's
default events. `settle_events` converts the boxes to the field, for the rest of the form's code.
"""

from collections.abc import Iterator, Sequence
from types import MappingProxyType
from typing import Any, Final

from croncord.domain.fields import write_fields
from croncord.domain.jobs.field_table import TITLES, value_of
from croncord.domain.model import JobSpec
from croncord.errors import FieldError
from croncord.text.parsing import parse_list
from croncord.web.format import notification_kind
from croncord.web.pages.jobs.form import Typed, fields_from

EVENT_OF_FIELD: Final = MappingProxyType(
    {
        "heartbeat": "late",
        "expect_within_seconds": "late",
        "notify.too_long_seconds": "too_long",
        "must_end_by": "too_long",
    }
)
"""The event that setting a field turns on."""
_NO_EVENT: Final = f"select at least one event; to send nothing, select “{TITLES['notify.muted']}”"


def settle_events(typed: Typed, opened: JobSpec | None, default_events: Sequence[str]) -> None:
    """Set `notify.on` from the submitted boxes. `opened` is the job that the form was opened on."""
    stored, ticked = opened.notify.on if opened else (), typed.chosen("notify.on")
    # The defaults may have changed since. A form without boxes, such as the review, has no such field.
    shown = typed.values.pop("default_events", None)
    defaults = default_events if shown is None else parse_list(shown)
    if shown is None:
        ticked = ticked or list(defaults)
    is_empty = not ticked and bool(stored or defaults)
    if is_empty and not typed.ticked("notify.muted"):
        typed.problems.append(FieldError("notify.on", _NO_EVENT))
        return
    ticked = _with_new_alerts(typed, opened, ticked or list(stored or defaults))
    if set(ticked) == set(stored or defaults):
        ticked = list(stored)
    elif set(ticked) == set(defaults):
        ticked = []
    typed.values["notify.on"] = ", ".join(ticked)


def _with_new_alerts(typed: Typed, opened: JobSpec | None, ticked: list[str]) -> list[str]:
    """Turn on each event at most once for a form, so that the user can turn it off again."""
    turned_on = typed.chosen("turned_on")
    for event in _events_of_changed_fields(fields_from(Typed(typed.values)), opened):
        if event not in (*ticked, *turned_on):
            ticked, turned_on = [*ticked, event], [*turned_on, event]
            typed.notes.append(f"The alert “{notification_kind(event)}” was turned on.")
    typed.values["turned_on"] = ", ".join(turned_on)
    return ticked


def _events_of_changed_fields(fields: dict[str, Any], opened: JobSpec | None) -> Iterator[str]:
    before = write_fields(opened) if opened else {}
    for name, event in EVENT_OF_FIELD.items():
        if (value := value_of(fields, name)) and value != value_of(before, name):
            yield event
