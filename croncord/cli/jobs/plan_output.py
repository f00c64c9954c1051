"""Terminal output of a plan."""

import sys
from collections.abc import Iterable

from croncord.cli.jobs.checks import note_schedules, note_warnings
from croncord.cli.output import echo, note, paint
from croncord.jobfiles import plan_text
from croncord.operations.job_plans import Plan, PlanError, PlannedChange
from croncord.text.printable import printable

_COLOURS = {"+": "green", "~": "yellow", "!": "yellow", "-": "red"}
_BRIEF_SCRIPT_LINES = 40


def print_plan(plan: Plan, *, brief: bool = False) -> None:
    """Print the changes to standard output, and the remarks to standard error.

    `brief` omits scheduled runs, the fields of new jobs, and the end of long script diffs.
    """
    for item in plan.items:
        print_item(item, brief=brief)
    if plan.items or not plan.errors:
        echo(plan_text.summary(plan))
    note_remarks(plan)


def note_remarks(plan: Plan) -> None:
    """Print the new and changed schedules, and the warnings, notes and errors."""
    sys.stdout.flush()
    note_schedules({it.job: it.schedule_summary for it in plan.items})
    for item in plan.items:
        note_warnings(item.warnings, item.job)
    for text in plan.notes:
        note(f"note: {printable(text)}")
    note_errors(plan.errors)


def note_errors(errors: Iterable[PlanError]) -> None:
    for error in errors:
        note(f"{paint('rejected:', 'red', sys.stderr)} {printable(plan_text.error_text(error))}")
        if error.hint:
            note(f"    hint: {printable(error.hint)}")


def print_item(item: PlannedChange, *, brief: bool) -> None:
    if item.change == "unchanged":
        return
    echo(_painted(plan_text.heading(item)))
    is_new = item.change == "create"
    if brief and is_new:
        return
    for it in plan_text.field_changes(item):
        before = "" if is_new else f"{plan_text.value_text(it.before)} → "
        echo(printable(f"    {it.field}: {before}{plan_text.value_text(it.after)}"))
    if lines := plan_text.script_lines(item):
        echo("    script:")
        shown = lines[:_BRIEF_SCRIPT_LINES] if brief else lines
        for line in shown:
            echo(f"      {_painted(line)}")
        if len(shown) < len(lines):
            echo(f"      … and {len(lines) - len(shown)} more lines")
    if not brief:
        for line in plan_text.run_lines(item):
            echo(f"    {line}")


def _painted(line: str) -> str:
    return paint(printable(line), _COLOURS.get(line[:1], ""))
