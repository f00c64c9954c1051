"""The text of messages that report changes of the open problems."""

from collections import Counter
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.notifications.incidents import opens_incident
from croncord.domain.notifications.model import ChangeStatus, Notification, ProblemChange
from croncord.domain.runs.explanation import span

OUTAGE: Final = "outage"
"""As `Notification.reason`: the cluster itself has caused the problems."""
CATCH_UP_ADVICE: Final = "To let a job catch up after an outage, increase its --misfire-window."
_TITLES: Final[dict[ChangeStatus, str]] = {
    "new": "new",
    "unstable": "unstable",
    "changed": "changed",
    "ended": "ended",
    "open": "still open",
}
_TIMED_FROM: Final = timedelta(seconds=10)
"""A problem that was reported late seems to end at once."""
_NAMES_PER_LINE: Final = 10
"""Chats that limit a message's size drop whole lines."""


def is_summary(notification: Notification) -> bool:
    """Whether `problems` is all that a message says. Otherwise it begins with the first's alert."""
    return bool(notification.problems) and not opens_incident(notification)


def summary_headline(notification: Notification) -> str:
    first = notification.problems[0]
    if notification.reason == OUTAGE:
        return f"the cluster was down or late, and {first.name} missed a run"
    if first.status == "unstable":
        return (
            f"{first.name} is unstable: it {first.summary}, soon after the same problem had ended"
        )
    prefix = "still open: " if first.status == "open" else ""
    return f"{prefix}{first.name} {first.summary}"


def other_problems(notification: Notification) -> str:
    """Return the end of a headline that counts the problems after the first."""
    counts = Counter(notification.problem_counts) - Counter(
        it.status for it in notification.problems[:1]
    )
    parts = [f"{counts[it]} {title}" for it, title in _TITLES.items() if it in counts]
    return f"; other problems: {', '.join(parts)}" if parts else ""


def problem_lines(notification: Notification) -> list[str]:
    """Return the lines about everything that the headline and the alert leave out."""
    if not notification.problems:
        return []
    lines, rest = [], notification.problems
    if notification.reason == OUTAGE:
        lines += [
            # A job records a limited number of missed times.
            f"The first missed run was due at least {_span(notification.at - (notification.since or notification.at))} ago.",
            CATCH_UP_ADVICE,
        ]
    elif _has_lead(notification):
        lines, rest = _lead_lines(notification), rest[1:]
    for status, title in _TITLES.items():
        lines += _section(title, (it for it in rest if it.status == status), notification)
    if more := sum(notification.problem_counts.values()) - len(notification.problems):
        lines.append(f"… and {more} more; see `croncord problem list`.")
    if "unstable" in notification.problem_counts:
        lines.append("Further relapses are not reported.")
    if "open" in notification.problem_counts:
        lines.append("To stop the reminders, acknowledge the problem.")
    return lines


def _lead_lines(notification: Notification) -> list[str]:
    first, lines = notification.problems[0], []
    if first.ended_at is not None and notification.is_late_report:
        lines.append("The problem has already ended.")
    elif first.ended_at is not None:
        lines.append(f"The problem ended after {_duration([first], notification.at)}.")
    elif first.status in ("open", "changed"):
        lines.append(f"The problem has lasted {_duration([first], notification.at)}.")
    if is_summary(notification) and first.detail:
        lines.append(f"{'The cause was' if first.ended_at else 'Cause'}: {first.detail}")
    return lines


def _has_lead(notification: Notification) -> bool:
    """Whether the message is mainly about its first problem, which the lists then omit."""
    if notification.job_id or not is_summary(notification):
        return True
    return len(notification.problems) == 1 or notification.kind == "node_up"


def _section(title: str, changes: Iterable[ProblemChange], notification: Notification) -> list[str]:
    alike: dict[tuple[str, str, bool], list[ProblemChange]] = {}
    for it in changes:
        detail = "" if it.status == "ended" else it.detail
        alike.setdefault((it.summary, detail, it.ended_at is not None), []).append(it)
    lines = [f"{title.capitalize()}:"] if alike else []
    for (summary, detail, has_ended), same in alike.items():
        for start in range(0, len(same), _NAMES_PER_LINE):
            part = same[start : start + _NAMES_PER_LINE]
            line = f"- {', '.join(it.name for it in part)}: {summary}"
            if has_ended and (
                notification.reason == OUTAGE or _longest(part, notification.at) < _TIMED_FROM
            ):
                line += " (has ended)"
            elif has_ended:
                line += f" (ended after {_duration(part, notification.at)})"
            elif part[0].status == "open":
                line += f" (for {_duration(part, notification.at)})"
            lines.append(f"{line}: {detail}" if detail else line)
    return lines


def _duration(changes: list[ProblemChange], now: datetime) -> str:
    return ("up to " if len(changes) > 1 else "") + _span(_longest(changes, now))


def _longest(changes: list[ProblemChange], now: datetime) -> timedelta:
    return max((it.ended_at or now) - it.since for it in changes)


def _span(duration: timedelta) -> str:
    seconds = max(1, round(duration.total_seconds()))
    return span(seconds if seconds < 120 else round(seconds / 60) * 60)
