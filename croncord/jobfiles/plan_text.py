"""The wording of a plan for terminals and Markdown. The callers escape the results."""

from collections import Counter
from collections.abc import Iterator

import msgspec

from croncord.operations.job_plans import FieldDifference, Plan, PlanError, PlannedChange
from croncord.text.format import count

_MARKS = {"create": "+", "update": "~", "delete": "-", "orphan": "!"}
_TIMES_SHOWN = 3


def summary(plan: Plan) -> str:
    kinds: Counter[str] = Counter(item.change for item in plan.items)
    parts = [f"{kinds[kind]} to {kind}" for kind in _MARKS if kinds[kind]]
    return ", ".join([*parts, f"{kinds['unchanged']} unchanged"]) + "."


def heading(item: PlannedChange) -> str:
    renamed = f" (renamed from {item.renamed_from})" if item.renamed_from else ""
    return f"{_MARKS.get(item.change, '=')} {item.change} {item.job}{renamed}"


def place(of: PlanError | PlannedChange) -> str:
    return f"{of.file}:{of.line}" if of.line else of.file


def error_subject(error: PlanError) -> str:
    return ": ".join(filter(None, (place(error), error.job, error.field)))


def error_text(error: PlanError) -> str:
    return ": ".join(filter(None, (error_subject(error), error.message)))


def field_changes(item: PlannedChange) -> list[FieldDifference]:
    """Return the differences, without the script's digest if there is a diff."""
    return [it for it in item.differences if it.field != "script" or not item.script_diff]


def value_text(value: object) -> str:
    return msgspec.json.encode(value).decode()


def script_lines(item: PlannedChange) -> list[str]:
    """Return the lines of the script's diff, without the header."""
    lines = item.script_diff.removesuffix("\n").split("\n") if item.script_diff else []
    return lines[2:] if item.script_diff.startswith("--- ") else lines


def run_lines(item: PlannedChange) -> Iterator[str]:
    if item.runs is None:
        return
    for verb, runs in (("gains", item.runs.gained), ("loses", item.runs.lost)):
        if runs.count:
            times = runs.first[:_TIMES_SHOWN]
            first = ", ".join([*times, "…"] if runs.count > len(times) else times)
            yield f"{verb} {count(runs.count, 'run')} until {item.runs.until}: {first}"
