"""Three-way merge of a job form with a version that was saved after the form was opened. No I/O."""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from msgspec import to_builtins

from croncord.domain.jobs.field_table import FIELDS, TITLES
from croncord.operations.jobs import JobAnswer
from croncord.web.pages.jobs.diff import DiffLine, compare
from croncord.web.pages.jobs.form import (
    BOXES,
    Typed,
    fields_from,
    merge_into_job,
    typed_from_job,
    typed_from_post,
)


class FieldConflict(NamedTuple):
    """A field that both sides changed: its two values as text, or the diff of the scripts."""

    field: str
    saved: str
    mine: str
    script: list[DiffLine]


def merge_pause(typed: Typed, *, is_paused: bool) -> None:
    """Take the job's pause state unless the user changed it. Pausing creates no version."""
    if typed.get("was_paused") == ("yes" if typed.ticked("paused") else "no"):
        typed.values["paused"] = "true" if is_paused else ""
        typed.values["was_paused"] = "yes" if is_paused else "no"


def merge_edits(
    typed: Typed, base: Mapping[str, Any] | None, saved: Mapping[str, Any]
) -> list[FieldConflict]:
    """Bring the form up to the `saved` version, or leave it unchanged and return the conflicts.

    `base` is the version that the form was opened on. If it is no longer retained, every difference
    is a conflict. The form's `keep.FIELD` resolves a conflict, but only with the version that the
    user saw: `mine:3` or `saved:3`.
    """
    current = typed_from_job(saved)
    version = saved["version"]
    from_saved, conflicting = _changed_fields(typed, current, base)
    choices = {name: typed.get(f"keep.{name}") for name in conflicting}
    is_resolved = all(it in (f"mine:{version}", f"saved:{version}") for it in choices.values())
    if not is_resolved:
        return _conflicts(conflicting, current, typed)
    from_saved += [name for name, choice in choices.items() if choice.startswith("saved")]
    typed.values = {
        **{key: text for key, text in typed.values.items() if _field_of(key) not in from_saved},
        **{key: text for key, text in current.values.items() if _field_of(key) in from_saved},
        "version": str(version),
    }
    if from_saved:
        titles = ", ".join(TITLES[name] for name in from_saved)
        typed.notes.append(f"Merged with the changes of version {version}: {titles}.")
    return []


def _changed_fields(
    typed: Typed, saved: Typed, base: Mapping[str, Any] | None
) -> tuple[list[str], list[str]]:
    """Return the fields that only the saved version has changed, and those that both sides have."""
    mine = _parsed(typed)
    theirs = _parsed(saved)
    # `merge_pause` handles `paused`.
    differing = [name for name in mine if name != "paused" and mine[name] != theirs[name]]
    if not base:
        return [], differing
    old = _parsed(typed_from_job({**base, "version": ""}))
    only_saved = [name for name in differing if old[name] == mine[name]]
    both = [name for name in differing if old[name] not in (mine[name], theirs[name])]
    return only_saved, both


def edited_job(job: JobAnswer, typed: Typed) -> dict[str, Any]:
    """Apply the form to a job. Untouched fields keep their exact value, which a form would trim."""
    shown = typed_from_job(to_builtins(job)).values
    # A text area turns every carriage return into a line break.
    sent = ((name, re.sub(r"\r\n?", "\n", text)) for name, text in shown.items())
    untouched = fields_from(typed_from_post(sent))
    changed = {name: it for name, it in fields_from(typed).items() if it != untouched.get(name)}
    # `state` shows that an unchecked Paused box is meant to end the pause.
    return merge_into_job(job, changed) | {"state": job.state}


def _parsed(typed: Typed) -> dict[str, Any]:
    """Return the values by field, so that `2h` equals `7200`. The order of checkboxes is ignored."""
    fields = fields_from(typed_from_post(typed.values.items()))
    values = {}
    for name in (field.name for field in FIELDS):
        group, _, key = name.rpartition(".")
        holder = fields.get(group, {}) if group else fields
        if key in holder:
            values[name] = sorted(holder[key]) if name in BOXES else holder[key]
    return values


def _field_of(key: str) -> str:
    is_part = key.startswith(("parameters.", "wait_for.", "script."))
    return key.partition(".")[0] if is_part else key


def _conflicts(names: list[str], saved: Typed, mine: Typed) -> list[FieldConflict]:
    comparison = compare(fields_from(saved), fields_from(mine))
    texts = {it.field: (it.before, it.after) for it in comparison.changes}
    return [
        FieldConflict(
            name, *texts.get(name, ("", "")), comparison.script if name == "script" else []
        )
        for name in names
    ]
