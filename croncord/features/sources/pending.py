"""The replicated description of a commit that is not applied."""

from typing import Final, Literal, TypeVar

import msgspec
from msgspec.structs import replace

from croncord.domain.source_model import PendingCommit, short_commit
from croncord.jobfiles.plan_text import error_text, summary
from croncord.operations.job_plans import Plan, PlannedChange, is_script_warning
from croncord.service.plans.source_rules import SourcePlan
from croncord.state.audit import shorten
from croncord.text.format import plural

T = TypeVar("T")

_ITEMS_BYTES_MAX: Final = 512 * 1024
_ERRORS_BYTES_MAX: Final = 64 * 1024
_MESSAGE_MAX: Final = 600
_ORDER: Final = ("delete", "orphan", "update", "create", "unchanged")
"""A shortened plan keeps the deletions, which users must review."""


def pending_commit(
    commit: str, content: str, planned: SourcePlan, delay: str = ""
) -> PendingCommit:
    """Describe a plan. `delay` is a temporary reason why it could not be applied."""
    plan = planned.plan
    state: Literal["behind", "held", "failed"]
    if plan.errors:
        state = "failed"
        text = f"has {plural(len(plan.errors), 'error')}: {error_text(plan.errors[0])}"
    elif planned.held:
        state = "held"
        text = f"is held because {planned.held}"
    else:
        state = "behind"
        text = f"is not applied yet: {delay or summary(plan).removesuffix('.')}"
    return PendingCommit(
        commit=commit,
        state=state,
        message=shorten(f"commit {short_commit(commit)} {text}", _MESSAGE_MAX),
        plan=msgspec.json.encode(_shortened(_without_script_warnings(plan))),
        content=content,
    )


def moved_to(pending: PendingCommit, commit: str) -> PendingCommit:
    """Describe a later commit with the same files."""
    message = pending.message.replace(short_commit(pending.commit), short_commit(commit), 1)
    return replace(pending, commit=commit, message=message)


def stored_plan(pending: PendingCommit) -> Plan:
    return msgspec.json.decode(pending.plan, type=Plan)


def is_same(one: PendingCommit, other: PendingCommit) -> bool:
    """Compare without the parts of the plans that change as time passes."""
    return _timeless(one) == _timeless(other)


def _timeless(pending: PendingCommit) -> object:
    plan = stored_plan(pending)
    items = [_outline(it) for it in plan.items]
    return pending.commit, pending.content, pending.message, plan.errors, items


def _outline(item: PlannedChange) -> PlannedChange:
    return replace(
        item, differences=[], script_diff="", runs=None, warnings=[], schedule_summary=None
    )


def _without_script_warnings(plan: Plan) -> Plan:
    """They are not replicated, because they depend on the node that checked the scripts."""
    items = [
        replace(item, warnings=[it for it in item.warnings if not is_script_warning(it)])
        for item in plan.items
    ]
    return replace(plan, items=items)


def _shortened(plan: Plan) -> Plan:
    errors = _fitting(plan.errors, _ERRORS_BYTES_MAX)
    items = _fitting(plan.items, _ITEMS_BYTES_MAX)
    if (len(errors), len(items)) == (len(plan.errors), len(plan.items)):
        return plan
    ordered = sorted(plan.items, key=lambda it: _ORDER.index(it.change))
    items = _fitting([_outline(it) for it in ordered], _ITEMS_BYTES_MAX // 2)
    detailed = _fitting(ordered[: len(items)], _ITEMS_BYTES_MAX // 2)
    items[: len(detailed)] = detailed
    note = (
        f"This plan is shortened. In full, it has {plural(len(plan.errors), 'error')}, "
        f"{summary(plan)} To see all of it, run `croncord job plan --source` in a checkout."
    )
    return replace(plan, errors=errors, items=items, notes=[*plan.notes, note])


def _fitting(values: list[T], bytes_left: int) -> list[T]:
    for index, value in enumerate(values):
        bytes_left -= len(msgspec.json.encode(value))
        if bytes_left < 0:
            return values[:index]
    return values
