"""The part of a pending plan that fits on a source's page."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, TypeVar

from markupsafe import escape

from croncord.jobfiles import plan_text
from croncord.operations.job_plans import Plan, PlanError, PlannedChange, RunChanges
from croncord.text.printable import printable

T = TypeVar("T")
_ERRORS_BYTES: Final = 20_000
_CHANGES_BYTES: Final = 60_000
_DIFF_BYTES: Final = 10_000
_ROW_MARKUP_BYTES: Final = 200
_LINE_MARKUP_BYTES: Final = 35
_LINE_CHARACTERS: Final = 500
_ORDER: Final = ("delete", "orphan", "update", "create")
_LINE_KINDS: Final = {"+": "add", "-": "del", "@": "gap"}


class Line(NamedTuple):
    kind: str
    text: str


class Change(NamedTuple):
    heading: str
    place: str
    warnings: list[str]
    runs: RunChanges | None
    script: list[Line]
    """The diff of fields and script, named as `compare.html` expects."""


class Excerpt(NamedTuple):
    errors: list[PlanError]
    changes: list[Change]
    omitted_errors: int
    omitted_changes: int


def excerpt(plan: Plan) -> Excerpt:
    """Return the first errors and changes. Deletions come first."""
    items = [item for kind in _ORDER for item in plan.items if item.change == kind]
    errors = _first(plan.errors, _ERRORS_BYTES, lambda it: _size(it) + _ROW_MARKUP_BYTES)
    changes = _first(map(_change, items), _CHANGES_BYTES, _change_size)
    return Excerpt(errors, changes, len(plan.errors) - len(errors), len(items) - len(changes))


def _change(item: PlannedChange) -> Change:
    lines = list(_diff(item))
    shown = _first(lines, _DIFF_BYTES, _line_size)
    if len(shown) < len(lines):
        shown.append(Line("gap", f"{len(shown)} of {len(lines)} lines shown"))
    return Change(plan_text.heading(item), plan_text.place(item), item.warnings, item.runs, shown)


def _diff(item: PlannedChange) -> Iterator[Line]:
    for it in plan_text.field_changes(item):
        if item.change != "create":
            yield _line("del", f"{it.field}: {plan_text.value_text(it.before)}")
        yield _line("add", f"{it.field}: {plan_text.value_text(it.after)}")
    for text in plan_text.script_lines(item):
        kind = _LINE_KINDS.get(text[:1], "same")
        yield _line(kind, f"script {text}" if kind == "gap" else text[1:])


def _line(kind: str, text: str) -> Line:
    return Line(kind, printable(text[:_LINE_CHARACTERS]) + ("…" if text[_LINE_CHARACTERS:] else ""))


def _first(items: Iterable[T], budget: int, size: Callable[[T], int]) -> list[T]:
    kept = []
    for item in items:
        budget -= size(item)
        if budget < 0:
            break
        kept.append(item)
    return kept


def _change_size(change: Change) -> int:
    texts = (change.heading, change.place, change.warnings, change.runs)
    return _size(texts) + sum(map(_line_size, change.script)) + _ROW_MARKUP_BYTES


def _line_size(line: Line) -> int:
    return _size(line.text) + _LINE_MARKUP_BYTES


def _size(value: object) -> int:
    return len(escape(value).encode())
