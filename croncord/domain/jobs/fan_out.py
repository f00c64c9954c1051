"""Validation of `for_each` and `rollout`."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from croncord.domain.model import JobSpec
from croncord.errors import FieldError

HIDDEN_SOURCE: Final = "(a job that you cannot access)"
"""Replaces `for_each.from` for such a user. Saving it keeps the job's source."""


def fan_out_errors(spec: JobSpec) -> Iterator[FieldError]:
    items = spec.for_each.items
    source = spec.for_each.from_job
    target = spec.target
    if not items and not source:
        if spec.has_groups and not target.every_node:
            yield FieldError("rollout", "needs several runs; set for_each or target.every_node")
        return
    field = "for_each.items" if items else "for_each.from"
    for name in ("every_node", "on_join", "on_boot"):
        if getattr(target, name):
            yield FieldError(field, f"cannot be combined with target.{name}; remove one of them")
    for item, count in Counter(items).items():
        if count > 1 or not item.strip() or "\n" in item:
            problem = "is listed more than once" if count > 1 else "is blank or has a line break"
            yield FieldError(field, f"{item!r} {problem}; remove or correct it")
            break
    if source and (message := _source_error(spec, source)):
        yield FieldError("for_each.from", message)


def _source_error(spec: JobSpec, source: str) -> str:
    wanted = {entry.on for entry in spec.after if entry.job == source}
    if spec.for_each.items:
        return "cannot be combined with for_each.items; remove one of them"
    if not wanted and source != HIDDEN_SOURCE:
        return f"{source!r} must be an upstream job; add it to `after`"
    if wanted - {"success"}:
        return f"a failed run has no complete list; depend only on the success of {source!r}"
    if spec.after_mode != "all" and any(entry.job != source for entry in spec.after):
        return "the other upstream jobs would start this job without a list; set after_mode to all"
    if spec.schedule != ("@manual",):
        return "a scheduled run would have no list; set the schedule to @manual"
    return ""


def fan_out_warnings(spec: JobSpec) -> Iterator[str]:
    has_items = spec.for_each.items or spec.for_each.from_job
    if not has_items and any(
        "CRONCORD_ITEM" in it for it in (spec.script, *spec.container.command, *spec.container.args)
    ):
        yield "The script uses CRONCORD_ITEM, but for_each is empty, so it runs without an item."
    if spec.has_groups and (spec.target.on_join or spec.target.on_boot):
        yield "The rollout does not apply to the run that a node gets when it joins or boots."
