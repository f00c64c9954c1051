"""List options of `job edit` (`--add-*`, `--remove-*`), and the summary of an edit."""

import argparse
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.jobs.options import set_field
from croncord.cli.output import note
from croncord.cli.parser import entries
from croncord.client.http import Transport
from croncord.domain.jobs.field_table import ARGUMENT_LISTS, FIELDS, JobField, Kind, value_of
from croncord.domain.jobs.field_text import command_text, wait_condition_text
from croncord.domain.notifications.model import DEFAULT_KINDS
from croncord.errors import FieldError, Forbidden, Invalid, NotFound
from croncord.operations import Operation, ReadInput, View
from croncord.operations import jobs as ops

Job = Mapping[str, Any]

_LISTS: Final = tuple(it for it in FIELDS if it.option and it.typed.kind is Kind.LIST)
_EVENTS: Final = "notify.on"


class _Settings(View, frozen=True, kw_only=True):
    on: list[str]


_GET_SETTINGS: Final = Operation("GET /api/v1/notifications/settings", ReadInput, _Settings, "")
"""The part of the notification feature's operation that is needed here."""


def add_list_options(parser: argparse.ArgumentParser) -> None:
    """Add `--add-tag`, `--remove-tag` and the same pair for each other list of names."""
    group = parser.add_argument_group("options that change single entries of a list (repeatable)")
    for field in _LISTS:
        entry, target = "an entry", f"`{field.name}`"
        if field.name == _EVENTS:
            entry, target = "an event", "those that the job sends now"
        for verb, preposition in (("add", "to"), ("remove", "from")):
            group.add_argument(
                f"--{verb}-{field.option.removeprefix('--')}",
                dest=f"{verb} {field.name}",
                action="extend",
                type=entries,
                metavar="EVENT" if "|" in field.value else field.value,
                help=f"{verb} {entry} {preposition} {target}",
            )


def list_changes(args: argparse.Namespace) -> dict[JobField, tuple[list[str], list[str]]]:
    """Return the entries to add to and remove from each list. Raises Invalid for contradictions."""
    changes = {}
    for field in _LISTS:
        added, removed = (getattr(args, f"{verb} {field.name}") or [] for verb in ("add", "remove"))
        if not (added or removed):
            continue
        if getattr(args, field.name) is not None:
            message = "replaces the whole list, so it cannot be combined with adding or removing"
            raise Invalid([FieldError(field.option, message)])
        if both := [it for it in added if it in removed]:
            raise Invalid([FieldError(field.name, f"{both[0]!r} is both added and removed")])
        changes[field] = (added, removed)
    return changes


def needs_default_events(args: argparse.Namespace, jobs: Sequence[Job]) -> bool:
    """Whether the options change the events of a job that follows the default events."""
    is_changed = getattr(args, _EVENTS) or any(it.name == _EVENTS for it in list_changes(args))
    return bool(is_changed) and not all(value_of(job, _EVENTS) for job in jobs)


async def get_default_events(client: Transport, job_id: str) -> list[str]:
    """Return the default events. `job_id` is that of any job that the caller can see."""
    try:
        reply = await client.call(ops.LIST_JOB_WARNINGS, ops.JobQuery(job=job_id))
    except NotFound:
        return await _from_earlier_release(client)
    events = reply.value.default_events
    return await _from_earlier_release(client) if events is None else events


async def _from_earlier_release(client: Transport) -> list[str]:
    try:
        return (await client.call(_GET_SETTINGS, ReadInput())).value.on
    except Forbidden:
        note(
            "note: the node runs an older release, which shows the cluster's default events only "
            f"to admins. This command assumes that they are {', '.join(DEFAULT_KINDS)}."
        )
        return list(DEFAULT_KINDS)


def apply_list_changes(
    fields: dict[str, Any],
    job: Job,
    changes: Mapping[JobField, tuple[list[str], list[str]]],
    default_events: Sequence[str],
) -> list[str]:
    """Put the job's changed lists into `fields`. Returns a note for each entry that was not there.

    Raises Invalid if no event would remain.
    """
    notes = []
    for field, (added, removed) in changes.items():
        stored = value_of(job, field.name)
        old = (stored or list(default_events)) if field.name == _EVENTS else stored
        notes += [f"{it!r} is not in `{field.name}`." for it in removed if it not in old]
        new = [it for it in dict.fromkeys([*old, *added]) if it not in removed]
        if field.name == _EVENTS and old and not new:  # an empty list means the default events
            message = "cannot remove the last event; to send nothing, use --notify-muted"
            raise Invalid([FieldError(_EVENTS, message)])
        set_field(fields, field.name, stored if new == old else new)
    return notes


def describe_changes(before: Job, after: Job, default_events: Sequence[str] = ()) -> Iterator[str]:
    """Yield one line for each field that differs."""
    for field in FIELDS:
        old, new = value_of(before, field.name), value_of(after, field.name)
        if old == new:
            continue
        if field.name == _EVENTS and not (old and new):
            yield f"{field.name}: {_switched_events(old, new, default_events)}"
        elif field.name == "notify.channels" and not old:
            yield f"{field.name}: {fmt.cell(new)}, instead of the routed or default channels"
        else:
            yield f"{field.name}: {_change(field.name, old, new)}"


def _switched_events(old: list[str], new: list[str], defaults: Sequence[str]) -> str:
    """Describe how a job starts or stops following the default events, which may be unknown."""
    if not new:
        return f"the cluster's default events, instead of {fmt.cell(old)}"
    if not defaults or set(new) == set(defaults):
        return f"{fmt.cell(new)}, instead of the cluster's default events"
    return f"{_changed_entries(defaults, new)}; no longer follows the cluster's default events"


def _change(name: str, old: Any, new: Any) -> str:
    """Summarize how a field has changed, such as `60 -> 120` or `added nightly`."""
    if name == "script":
        if old and new:
            return "replaced"
        return "added" if new else "removed"
    old, new = _comparable(name, old), _comparable(name, new)
    if isinstance(new, list | dict):
        return _changed_entries(old, new)
    return " -> ".join("none" if it in (None, "") else fmt.cell(it) for it in (old, new))


def _comparable(name: str, value: Any) -> Any:
    """Return a field's value as a single value, a list of texts, or a dictionary by name."""
    if name == "parameters":
        return {it["name"]: it for it in value}
    if name == "after":
        return [f"{it['job']}:{it['on']}" for it in value]
    if name == "wait_for":
        return [wait_condition_text(it) for it in value]
    if name in ARGUMENT_LISTS:
        return command_text(value)
    if name == "schedule" and isinstance(value, str):
        return [value]
    return value


def _changed_entries(old: Any, new: list[Any] | dict[str, Any]) -> str:
    groups = {
        "added": [it for it in new if it not in old],
        "removed": [it for it in old if it not in new],
    }
    if isinstance(new, dict):
        groups["changed"] = [key for key in new if key in old and new[key] != old[key]]
    return "; ".join(f"{verb} {fmt.cell(it)}" for verb, it in groups.items() if it) or "reordered"
