"""Composes the messages about changes of problems."""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.late_results import is_late_failure
from croncord.domain.notifications.model import Kind, Notification, ProblemChange
from croncord.domain.notifications.problem_text import (
    OUTAGE,
    STILL_OPEN,
    Section,
    section_of,
    with_late_errors,
)
from croncord.domain.notifications.routing import channels_of
from croncord.features.notifications.problems.findings import Finding, is_node_alert
from croncord.features.notifications.problems.news import is_external
from croncord.service.problems.kinds import KINDS
from croncord.state.notifications.reports import Reported
from croncord.state.state import ClusterState

NAMED_MAX: Final = 100
"""A message names this many problems, and counts the others."""
_LATE_ERRORS_MAX: Final = 500
"""Per message, which has to fit into one command."""
_COMMON_FROM: Final = 10
"""So many problems stand for a common cause, whose others must not push out a rare one."""
_KIND_ORDER: Final = tuple(KINDS)
_WITH_ERRORS: Final = ("failure", "source")
"""The kinds whose cause is an error."""


def with_change(
    state: ClusterState, before: Reported | None, row: Reported, found: Finding
) -> Reported:
    """Note in the waiting news of a problem how it differs from what the channel knows."""
    if before is None or row.waits_since is None:
        return row
    change = before.problem.change if before.waits_since else ""
    if _has_other_error(before, row, found):
        change = "error"
    elif not change and row.problem.status == "changed" and _has_spread(state, before, found):
        change = "spread"
    return replace(row, problem=replace(row.problem, change=change))


def _has_other_error(before: Reported, row: Reported, found: Finding) -> bool:
    cause = found.problem.cause
    if not cause or found.problem.kind not in _WITH_ERRORS or is_external(found.group):
        return False
    if before.is_quiet:  # an acknowledgment also ends with an error that the job has had before
        return cause not in before.causes or row.group != before.group
    return row.problem.status == "changed" and cause not in before.causes


def _has_spread(state: ClusterState, before: Reported, found: Finding) -> bool:
    it = found.problem
    is_worse = bool(it.worsened_at and before.worsened_at and it.worsened_at > before.worsened_at)
    return is_worse and state.failures.counts.get(it.job_id, 0) > 1


def in_order(rows: Sequence[Reported]) -> list[Reported]:
    """Sort the rows of a message, worst first. The first gives it its headline."""
    sizes = Counter(it.group for it in rows)

    def rank(row: Reported) -> tuple[Section, bool, int, bool, str]:
        it = row.problem
        kind = row.problem.key.partition("/")[0]
        is_common = sizes[row.group] > _COMMON_FROM
        leaves_none_open = STILL_OPEN not in it.summary
        return section_of(it), leaves_none_open, _KIND_ORDER.index(kind), is_common, it.name

    return sorted(rows, key=rank)


def _named(rows: Sequence[Reported]) -> tuple[ProblemChange, ...]:
    """Choose among sorted rows: nodes, then the news, the reminders and the ends."""
    seen: Counter[tuple[Section, str]] = Counter()
    ranks = []
    for index, row in enumerate(rows):
        section = section_of(row.problem)
        seen[section, row.group] += 1
        is_needed = index == 0 or _is_node(row.problem)
        is_surplus = seen[section, row.group] > _COMMON_FROM
        ranks.append((not is_needed, max(section, Section.UNSTABLE), is_surplus, index))
    chosen = sorted(it[-1] for it in sorted(ranks)[:NAMED_MAX])
    return tuple(rows[it].problem for it in chosen)


def compose(rows: Sequence[Reported], alert: Notification | None, now: datetime) -> Notification:
    """Return one message for sorted rows. `alert` describes the first of them in full."""
    changes = [it.problem for it in rows]
    first = changes[0]
    groups = {it.group for it in rows}
    is_one_subject = len({it.job_id or it.key for it in changes}) == 1
    node_news = {it.status for it in changes if _is_node(it)} - {"open"}
    counts = Counter(it.status for it in changes)
    kind: Kind = "recovery" if counts.keys() == {"ended"} else "problems"
    if groups == {OUTAGE} and first.status == "new":
        notification = Notification(
            kind=kind, at=now, reason=OUTAGE, since=min(it.since for it in changes)
        )
    elif len(groups) == 1 and node_news == {"ended"}:
        notification = Notification(kind="node_up", at=now)
    elif alert is not None and first.status == "new" and (is_one_subject or len(groups) == 1):
        notification = alert
    elif is_one_subject and first.job_id:
        notification = Notification(kind=kind, at=now, job_id=first.job_id, job=first.name)
    else:
        notification = Notification(kind=kind, at=now)
    problems = _with_late_failures(_named(rows), notification)
    return replace(notification, problems=problems, problem_counts=dict(counts))


def _with_late_failures(
    problems: Sequence[ProblemChange], notification: Notification
) -> tuple[ProblemChange, ...]:
    """Share the room for late errors, and omit those that the alert itself has."""
    first, *others = problems
    late = first.late_failures
    if late and is_late_failure(notification) and late.runs == notification.more + 1:
        first = replace(first, late_failures=None)
    backlogs = sum(it.late_failures is not None for it in problems)
    return tuple(
        with_late_errors(it, _LATE_ERRORS_MAX // max(1, backlogs)) for it in (first, *others)
    )


def _is_node(problem: ProblemChange) -> bool:
    return is_node_alert(problem.key)


def with_routed_jobs(state: ClusterState, channel: str, alert: Notification) -> Notification:
    """Let a node alert name only the channel's own jobs, and count the others."""
    if alert.outage is None:
        return alert
    jobs = filter(None, map(state.job_named, alert.outage.jobs))
    names = tuple(it.name for it in jobs if channel in channels_of(it, state.notify_rule))
    more = alert.outage.more_jobs + len(alert.outage.jobs) - len(names)
    return replace(alert, outage=replace(alert.outage, jobs=names, more_jobs=more))
