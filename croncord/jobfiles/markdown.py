"""A plan as Markdown for a pull request comment.

All text from users is in fenced code blocks, where markup, HTML and @mentions have no effect.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from croncord.jobfiles import plan_text
from croncord.operations.job_plans import Plan, PlanError, PlannedChange
from croncord.text.format import count
from croncord.text.printable import printable

BYTES_MAX: Final = 64_000
"""GitHub allows 65,536 characters. The rest is left for text that a pipeline adds."""

_LINE_MAX: Final = 1000
_JOB_BYTES_MIN: Final = 6000
_CLOSING_BYTES: Final = 200
"""Room for the remark that says what was omitted."""
_ORDER: Final = ("delete", "orphan", "update", "create")


def plan_markdown(plan: Plan) -> str:
    """Render a plan in at most `BYTES_MAX` bytes. Errors and deletions come first."""
    changed = [item for kind in _ORDER for item in plan.items if item.change == kind]
    warnings = [f"{item.job}: {it}" for item in plan.items for it in item.warnings]
    summaries = {it.job: it.schedule_summary for it in changed if it.schedule_summary}
    notes = [*plan.notes, *(f"{job}: {text}" for job, it in summaries.items() for text in it.notes)]
    verdict = "can be applied" if plan.can_apply else "cannot be applied"
    errors = f" ({count(len(plan.errors), 'error')})" if plan.errors else ""
    text = f"### CronCord plan: {verdict}{errors}\n"
    if plan.items or not plan.errors:
        text += f"\n{plan_text.summary(plan)}\n"
    for title, language, lines, size in (
        ("Errors", "text", list(_error_lines(plan.errors)), 20_000),
        ("Notes", "text", notes, 5000),
        ("Jobs", "diff", [plan_text.heading(it) for it in changed], 20_000),
        ("Warnings", "text", warnings, 8000),
    ):
        if lines:
            text += f"\n#### {title}\n{_block(language, lines, size)}"
    if changed:
        text += "\n#### Details\n"
        text += "".join(_details(changed, BYTES_MAX - _CLOSING_BYTES - len(text.encode())))
    return text


def _error_lines(errors: Iterable[PlanError]) -> Iterator[str]:
    for error in errors:
        yield plan_text.error_text(error)
        if error.hint:
            yield f"    {error.hint}"


def _details(items: Sequence[PlannedChange], size: int) -> Iterator[str]:
    for index, item in enumerate(items):
        left = len(items) - index
        block = _block("diff", list(_job_lines(item)), max(size // left, _JOB_BYTES_MIN))
        size -= len(block.encode())
        if size < 0:
            yield _omitted(left, "more job")
            return
        yield block


def _job_lines(item: PlannedChange) -> Iterator[str]:
    place = f" ({plan_text.place(item)})" if item.file else ""
    yield f"# {item.change} {item.job}{place}"
    if item.schedule_summary:
        yield f"# {item.schedule_summary.description}"
    yield from (f"# {it}" for it in plan_text.run_lines(item))
    for it in plan_text.field_changes(item):
        if item.change != "create":
            yield f"-{it.field}: {plan_text.value_text(it.before)}"
        yield f"+{it.field}: {plan_text.value_text(it.after)}"
    if item.script_diff:
        yield "# script"
        yield from plan_text.script_lines(item)


def _block(language: str, lines: Sequence[str], size: int) -> str:
    """Return a code block of at most `size` bytes, with a fence that no line can close."""
    shown: list[str] = []
    fence = "```"
    for line in map(_shortened, lines):
        needed = max([fence, *(f"{it}`" for it in re.findall("`{3,}", line))], key=len)
        size -= len(line.encode()) + 1
        if size < 2 * len(needed) + _CLOSING_BYTES:
            break
        shown.append(line)
        fence = needed
    rest = _omitted(len(lines) - len(shown), "more line") if len(shown) < len(lines) else ""
    return "\n".join(["", fence + language, *shown, fence, rest])


def _shortened(line: str) -> str:
    rest = len(line) - _LINE_MAX
    text = "\t".join(map(printable, line[:_LINE_MAX].split("\t")))
    return f"{text} … ({count(rest, 'more character')})" if rest > 0 else text


def _omitted(number: int, noun: str) -> str:
    return (
        f"\n**Not shown: {count(number, noun)}.** Run `croncord job plan` without `--markdown`.\n"
    )
