"""The text of messages that report changes of the open problems."""

from collections import Counter
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.notifications.incidents import opens_incident
from croncord.domain.notifications.model import ChangeStatus, Notice, ProblemChange
from croncord.domain.runs.explanation import span

OUTAGE: Final = "outage"
"""As `Notice.reason`: the cluster itself has caused the problems."""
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


def is_summary(notice: Notice) -> bool:
    """Whether `problems` is all that a message says. Otherwise it begins with the first's alert."""
    return bool(notice.problems) and not opens_incident(notice)


def summary_headline(notice: Notice) -> str:
    first = notice.problems[0]
    if notice.reason == OUTAGE:
        return f"the cluster was down or late, and {first.name} missed a run"
    if first.status == "unstable":
        return (
            f"{first.name} is unstable: it {first.summary}, soon after the same problem had ended"
        )
    prefix = "still open: " if first.status == "open" else ""
    return f"{prefix}{first.name} {first.summary}"


def other_problems(notice: Notice) -> str:
    """Return the end of a headline that counts the problems after the first."""
    counts = Counter(notice.problem_counts) - Counter(it.status for it in notice.problems[:1])
    parts = [f"{counts[it]} {title}" for it, title in _TITLES.items() if it in counts]
    return f"; other problems: {', '.join(parts)}" if parts else ""


def problem_lines(notice: Notice) -> list[str]:
    """Return the lines about everything that the headline and the alert leave out."""
    if not notice.problems:
        return []
    lines, rest = [], notice.problems
    if notice.reason == OUTAGE:
        lines += [
            # A job records a limited number of missed times.
            f"The first missed run was due at least {_span(notice.at - (notice.since or notice.at))} ago.",
            CATCH_UP_ADVICE,
        ]
    elif _has_lead(notice):
        lines, rest = _lead_lines(notice), rest[1:]
    for status, title in _TITLES.items():
        lines += _section(title, (it for it in rest if it.status == status), notice)
    if more := sum(notice.problem_counts.values()) - len(notice.problems):
        lines.append(f"… and {more} more; see `croncord problem list`.")
    if "unstable" in notice.problem_counts:
        lines.append("Further relapses are not reported.")
    if "open" in notice.problem_counts:
        lines.append("To stop the reminders, acknowledge the problem.")
    return lines


def _lead_lines(notice: Notice) -> list[str]:
    first, lines = notice.problems[0], []
    if first.ended_at is not None and notice.is_late_report:
        lines.append("The problem has already ended.")
    elif first.ended_at is not None:
        lines.append(f"The problem ended after {_duration([first], notice.at)}.")
    elif first.status in ("open", "changed"):
        lines.append(f"The problem has lasted {_duration([first], notice.at)}.")
    if is_summary(notice) and first.detail:
        lines.append(f"{'The cause was' if first.ended_at else 'Cause'}: {first.detail}")
    return lines


def _has_lead(notice: Notice) -> bool:
    """Whether the message is mainly about its first problem, which the lists then omit."""
    if notice.job_id or not is_summary(notice):
        return True
    return len(notice.problems) == 1 or notice.kind == "node_up"


def _section(title: str, changes: Iterable[ProblemChange], notice: Notice) -> list[str]:
    alike: dict[tuple[str, str, bool], list[ProblemChange]] = {}
    for it in changes:
        detail = "" if it.status == "ended" else it.detail
        alike.setdefault((it.summary, detail, it.ended_at is not None), []).append(it)
    lines = [f"{title.capitalize()}:"] if alike else []
    for (summary, detail, has_ended), same in alike.items():
        for start in range(0, len(same), _NAMES_PER_LINE):
            part = same[start : start + _NAMES_PER_LINE]
            line = f"- {', '.join(it.name for it in part)}: {summary}"
            if has_ended and (notice.reason == OUTAGE or _longest(part, notice.at) < _TIMED_FROM):
                line += " (has ended)"
            elif has_ended:
                line += f" (ended after {_duration(part, notice.at)})"
            elif part[0].status == "open":
                line += f" (for {_duration(part, notice.at)})"
            lines.append(f"{line}: {detail}" if detail else line)
    return lines


def _duration(changes: list[ProblemChange], now: datetime) -> str:
    return ("up to " if len(changes) > 1 else "") + _span(_longest(changes, now))


def _longest(changes: list[ProblemChange], now: datetime) -> timedelta:
    return max((it.ended_at or now) - it.since for it in changes)


def _span(duration: timedelta) -> str:
    seconds = max(1, round(duration.total_seconds()))
    return span(seconds if seconds < 120 else round(seconds / 60) * 60)
