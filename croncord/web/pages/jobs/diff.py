"""Compares two job definitions: changed fields and a script diff. Pure functions."""

import difflib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from croncord.domain.fields import write_fields
from croncord.domain.jobs.field_table import ARGUMENT_LISTS
from croncord.domain.jobs.field_text import command_text, wait_condition_text
from croncord.domain.model import JobSpec
from croncord.operations.jobs import FieldChange
from croncord.state.audit import shorten

LINES_MAX: Final = 600
_SUMMARY_LINES_MAX: Final = 100
_CONTEXT: Final = 3


class Change(NamedTuple):
    """A changed field with its values as text; empty means unset."""

    field: str
    before: str
    after: str


class DiffLine(NamedTuple):
    """A line of the script diff. A `gap` replaces unchanged lines."""

    kind: Literal["same", "del", "add", "gap"]
    text: str


class Comparison(NamedTuple):
    """The differences between two definitions."""

    changes: list[Change]
    """Fields other than the script."""
    script: list[DiffLine]

    @property
    def is_empty(self) -> bool:
        return not self.changes and not self.script


def compare(before: Mapping[str, Any], after: Mapping[str, Any]) -> Comparison:
    """Compare the fields that both definitions have. Omitted fields count as their defaults."""
    old = _DEFAULTS | dict(_flat(before))
    new = _DEFAULTS | dict(_flat(after))
    changes = [
        Change(name, old[name], new[name])
        for name in old
        if name in new and name != "script" and old[name] != new[name]
    ]
    return Comparison(changes, script_lines(str(before["script"]), str(after["script"])))


def comparison_of(diff: Sequence[FieldChange]) -> Comparison:
    """Convert a diff in API format. It shares a page with the job, so a long one is cut."""
    before = {it.field: it.before for it in diff} | {"script": ""}
    after = {it.field: it.after for it in diff} | {"script": ""}
    lines = [shorten(line) for it in diff for line in it.lines or ()]
    return Comparison(compare(before, after).changes, _diff_lines(lines, _SUMMARY_LINES_MAX))


def script_lines(before: str, after: str) -> list[DiffLine]:
    """Return the changed lines with three lines of context; empty if there are none."""
    diff = difflib.unified_diff(before.splitlines(), after.splitlines(), n=_CONTEXT, lineterm="")
    return _diff_lines(list(diff), LINES_MAX)


def _diff_lines(unified: Sequence[str], limit: int) -> list[DiffLine]:
    found: list[DiffLine] = []
    for line in unified[2:]:
        if line.startswith("@@"):
            found.append(DiffLine("gap", line))
        elif line.startswith("+"):
            found.append(DiffLine("add", line[1:]))
        elif line.startswith("-"):
            found.append(DiffLine("del", line[1:]))
        else:
            found.append(DiffLine("same", line[1:]))
        if len(found) >= limit:
            found.append(DiffLine("gap", "more lines differ"))
            break
    return found


def _flat(definition: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for name, value in definition.items():
        if isinstance(value, Mapping) and name != "environment":
            for inner, inner_value in value.items():
                field = f"{name}.{inner}"
                yield field, (command_text if field in ARGUMENT_LISTS else _text)(inner_value)
        elif name == "wait_for":
            yield name, "\n".join(map(wait_condition_text, value))
        else:
            yield name, _text(value)


def _text(value: Any) -> str:
    if value is None:
        return ""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, Mapping):
        return "\n".join(f"{name}={inner}" for name, inner in value.items())
    if isinstance(value, list | tuple):
        return "\n".join(_entry(entry) for entry in value)
    return f"{value:g}" if isinstance(value, float) else str(value)


def _entry(value: Any) -> str:
    """Format a list item on one line, omitting its empty fields."""
    if not isinstance(value, Mapping):
        return _text(value)
    fields = {name: _text(inner).replace("\n", "|") for name, inner in value.items() if inner}
    return ", ".join(f"{name}={inner}" for name, inner in fields.items())


_DEFAULTS: Final = dict(_flat(write_fields(JobSpec(name="", script=""))))
