"""List options of `job edit` (`--add-*`, `--remove-*`), and the summary of an edit."""

import argparse
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.jobs.options import set_field
from croncord.cli.parser import entries
from croncord.client.http import Transport
from croncord.domain.jobs.field_table import ARGUMENT_LISTS, FIELDS, JobField, Kind, value_of
from croncord.domain.jobs.field_text import command_text, wait_condition_text
from croncord.domain.notifications.inherited import CHANNELS, EVENTS, INHERITED, changed_list
from croncord.errors import FieldError, Invalid
from croncord.operations import jobs as ops
from croncord.text.parsing import text_lines

Job = Mapping[str, Any]
Inherited = Mapping[str, Sequence[str]]
"""What a job's empty lists stand for, by field, as far as that is known."""

_LISTS: Final = tuple(it for it in FIELDS if it.option and it.typed.kind in (Kind.LIST, Kind.LINES))
_HELP: Final = MappingProxyType(
    {
        EVENTS: ("an event", "those that the job sends now"),
        CHANNELS: ("a channel", "those that the job notifies now"),
    }
)


def add_list_options(parser: argparse.ArgumentParser) -> None:
    """Add `--add-tag`, `--remove-tag` and the same pair for each other list of names or texts."""
    group = parser.add_argument_group("options that change single entries of a list (repeatable)")
    for field in _LISTS:
        entry, target = _HELP.get(field.name, ("an entry", f"`{field.name}`"))
        for verb, preposition in (("add", "to"), ("remove", "from")):
            group.add_argument(
                f"--{verb}-{field.option.removeprefix('--')}",
                dest=f"{verb} {field.name}",
                action="extend",
                type=entries if field.typed.kind is Kind.LIST else text_lines,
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


async def inherited_lists(
    client: Transport, args: argparse.Namespace, jobs: Sequence[Job]
) -> dict[str, Inherited]:
    """Return what each job inherits, by its ID. Asks the node only if the options change that."""
    changed = {it.name for it in list_changes(args)} & INHERITED.keys()
    if not (changed or any(getattr(args, name) for name in INHERITED)):
        return {it["id"]: {} for it in jobs}
    query = ops.NotifyDefaultsQuery(job=jobs[0]["id"] if len(jobs) == 1 else "")
    found = (await client.call(ops.GET_NOTIFY_DEFAULTS, query)).value
    return {
        it["id"]: {EVENTS: found.events, CHANNELS: found.channels.get(it["id"], ())} for it in jobs
    }


def apply_list_changes(
    fields: dict[str, Any],
    job: Job,
    changes: Mapping[JobField, tuple[list[str], list[str]]],
    inherited: Inherited,
) -> list[str]:
    """Put the job's changed lists into `fields`. Returns a note for each entry that was not there.

    Raises Invalid if the job would inherit a removed event or channel again.
    """
    notes = []
    for field, (added, removed) in changes.items():
        own = value_of(job, field.name)
        others = inherited.get(field.name, ())
        notes += [
            f"{it!r} is not in `{field.name}`." for it in removed if it not in (own or others)
        ]
        # The tags come before the channels in `changes`.
        is_rerouted = any(fields.get(it, job[it]) != job[it] for it in ("name", "tags"))
        try:
            new = changed_list(field.name, own, others, (added, removed), is_rerouted=is_rerouted)
        except Invalid as error:
            hint = (
                f"--notify-muted sends nothing, and {field.option} '' uses {INHERITED[field.name]}."
            )
            raise Invalid(error.errors, hint=hint) from error
        set_field(fields, field.name, new)
    return notes


def describe_changes(before: Job, after: Job, inherited: Inherited | None = None) -> Iterator[str]:
    """Yield one line for each field that differs."""
    for field in FIELDS:
        name = field.name
        old = value_of(before, name)
        new = value_of(after, name)
        if old == new:
            continue
        if name in INHERITED and not (old and new):
            yield f"{name}: {_switch(name, old, new, (inherited or {}).get(name, ()))}"
        else:
            yield f"{name}: {_change(name, old, new)}"


def _switch(name: str, old: list[str], new: list[str], inherited: Sequence[str]) -> str:
    """Describe how a job starts or stops inheriting a list, whose entries may be unknown."""
    if not new:
        return f"{INHERITED[name]}, instead of {fmt.cell(old)}"
    if not inherited or set(new) == set(inherited):
        return f"{fmt.cell(new)}, instead of {INHERITED[name]}"
    return f"{_changed_entries(inherited, new)}; no longer follows {INHERITED[name]}"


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
