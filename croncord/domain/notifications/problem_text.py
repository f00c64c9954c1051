"""The text of messages that report changes of the open problems.

The headline has the first problem, and the lists have the others, worst first. A channel with a
size limit drops lines from the end.
"""

import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from enum import IntEnum
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.incidents import opens_incident
from croncord.domain.notifications.model import ChangeStatus, Notification, ProblemChange
from croncord.domain.reasons import reason_words
from croncord.domain.runs.explanation import span
from croncord.domain.runs.failure_cause import error_of
from croncord.domain.runs.lifecycle import Reason
from croncord.text.format import plural

OUTAGE: Final = "outage"
"""As `Notification.reason`: the cluster itself has caused the problems."""
CATCH_UP_ADVICE: Final = "To let a job catch up after an outage, increase its --misfire-window."
STILL_OPEN: Final = "; still open: it "
"""In the summary of an ended problem, it precedes the summary of another one of that job."""
TIMED_OUT: Final = "timed out"
_NO_RESULT: Final = "has no result: "
_AWAITED: Final = "awaited_nodes"
"""The key of the problem whose detail is the next step, and not a cause."""

Timeouts = Mapping[str, int]
"""By job ID, the limit in seconds that its run has exceeded."""


class Section(IntEnum):
    """The parts of a message, worst first."""

    NEW = 0
    NEW_ERROR = 1
    SPREAD = 2
    CHANGED = 3
    UNSTABLE = 4
    OPEN = 5
    BRIEF = 6
    ENDED = 7


_TITLES: Final = {
    Section.NEW: "new",
    Section.NEW_ERROR: "new error",
    Section.SPREAD: "spread to more work",
    Section.CHANGED: "changed",
    Section.UNSTABLE: "unstable",
    Section.OPEN: "still open",
    Section.BRIEF: "began and ended",
    Section.ENDED: "ended",
}
_SECTION_OF_STATUS: Final[Mapping[ChangeStatus, Section]] = {
    "new": Section.NEW,
    "changed": Section.CHANGED,
    "unstable": Section.UNSTABLE,
    "open": Section.OPEN,
    "ended": Section.ENDED,
}
_SECTION_OF_CHANGE: Final = {"error": Section.NEW_ERROR, "spread": Section.SPREAD}
_SENTENCE_OF_STATE: Final = {
    "missed": "missed a run",
    "lost": "lost a run",
    "skipped": "skipped a run",
    "killed": "had a run killed",
}
_TIMED_FROM: Final = timedelta(seconds=10)
"""A problem that was reported late seems to end at once."""
_NAMES_PER_LINE: Final = 10
_NAME_CHARACTERS_PER_LINE: Final = 300


def section_of(problem: ProblemChange) -> Section:
    if problem.status != "ended" and problem.ended_at is not None:
        return Section.BRIEF
    if problem.change and problem.status in ("new", "changed"):
        return _SECTION_OF_CHANGE[problem.change]
    return _SECTION_OF_STATUS[problem.status]


def is_summary(notification: Notification) -> bool:
    """Whether `problems` is all that a message says. Otherwise it begins with the first's alert."""
    return bool(notification.problems) and not opens_incident(notification)


def has_bad_news(notification: Notification) -> bool:
    has_open = any(STILL_OPEN in it.summary for it in notification.problems)
    return has_open or any(status != "ended" for status in notification.problem_counts)


def limit_words(timeouts: Timeouts, job_id: str) -> str:
    return f" (limit {span(timeouts[job_id])})" if job_id in timeouts else ""


def headline_prefix(notification: Notification) -> str:
    """Return what keeps the first problem from reading like a new one."""
    if not notification.problems:
        return ""
    first = notification.problems[0]
    section = Section.OPEN if STILL_OPEN in first.summary else section_of(first)
    is_known = section in (Section.NEW_ERROR, Section.SPREAD, Section.CHANGED, Section.OPEN)
    return f"{_TITLES[section]}: " if is_known else ""


def summary_headline(notification: Notification, timeouts: Timeouts) -> str:
    first = notification.problems[0]
    words = _words(first, timeouts)
    if notification.reason == OUTAGE:
        return f"the cluster was down or late, and {first.name} {words}"
    if first.status == "unstable":
        is_unstable = (
            "are unstable: they" if words.startswith(("are ", "have ")) else "is unstable: it"
        )
        return f"{first.name} {is_unstable} {words}, soon after the same problem had ended"
    ended, _, remaining = words.partition(STILL_OPEN)
    return f"{first.name} {remaining}; it {ended}" if remaining else f"{first.name} {words}"


def other_problems(notification: Notification) -> str:
    """Return the end of a headline, which is about the problems after the first."""
    text = ""
    if node := _returned_node(notification):
        text = f"; {node.name} {node.summary} after {_duration([node], notification.at)}"
    counts = _unnamed(notification) + Counter(it.status for it in _listed(notification))
    parts = [
        f"{counts[it]} {_TITLES[section]}"
        for it, section in _SECTION_OF_STATUS.items()
        if it in counts
    ]
    return f"{text}; other problems: {', '.join(parts)}" if parts else text


def lead_lines(notification: Notification) -> list[str]:
    """Return the lines about the first problem that its alert, if there is one, leaves out."""
    if not notification.problems or STILL_OPEN in notification.problems[0].summary:
        return []
    first = notification.problems[0]
    lines = []
    if first.ended_at is not None and (
        notification.is_late_report or notification.reason == OUTAGE
    ):
        lines.append("The problem has already ended.")
    elif first.ended_at is not None:
        lines.append(f"The problem ended after {_duration([first], notification.at)}.")
    elif first.status in ("open", "changed"):
        lines.append(f"The problem has lasted {_duration([first], notification.at)}.")
    if is_summary(notification) and (cause := _cause(first)):
        lines.append(f"{'The cause was' if first.ended_at else 'Cause'}: {cause}")
    if late := first.late_failures:
        lines.append(
            f"{plural(late.runs, 'run')} that {'was' if late.runs == 1 else 'were'} reported late failed."
        )
        lines += _late_errors(first, _lead_cause(notification))
    if notification.reason == OUTAGE:  # "at least": a job records a limited number of missed times
        ago = _span(notification.at - (notification.since or notification.at))
        lines.append(f"The first missed run was due at least {ago} ago.")
    return lines


def problem_lines(notification: Notification, timeouts: Timeouts) -> list[str]:
    """Return the lists of the problems that the headline only counts, and then the advice."""
    if not notification.problems:
        return []
    first = notification.problems[0]
    lines = []
    listed = _listed(notification)
    causes = {_lead_cause(notification): first.name}
    for section, title in _TITLES.items():
        if problems := [it for it in listed if section_of(it) == section]:
            lines += [f"{title.capitalize()}:", *_list(problems, notification, timeouts, causes)]
    if more := _unnamed(notification).total():
        lines.append(f"… and {more} more; see `croncord problem list`.")
    return [*lines, *_advice(notification)]


def with_late_errors(problem: ProblemChange, most: int) -> ProblemChange:
    """Limit the errors of its late failures. The message counts the runs of the others."""
    late = problem.late_failures
    if late is None:
        return problem
    return replace(problem, late_failures=replace(late, errors=late.errors[:most]))


def _lead_cause(notification: Notification) -> str:
    if is_summary(notification):
        return _cause(notification.problems[0])
    return _one_line(error_of(notification))


def _late_errors(problem: ProblemChange, stated: str) -> tuple[str, ...]:
    """Return a line for each error of the late failures, except the cause that is stated."""
    late = problem.late_failures
    if late is None:
        return ()
    lines = [
        f"Cause of {plural(runs, 'run')}: {_one_line(error)}"
        for error, runs in late.errors
        if _one_line(error) != stated
    ]
    if omitted := late.runs - sum(runs for _, runs in late.errors):
        lines.append(f"Left out: the errors of {plural(omitted, 'run')}; see `croncord run list`.")
    return tuple(lines)


def _advice(notification: Notification) -> Iterator[str]:
    first = notification.problems[0]
    kind = first.key.partition("/")[0]
    name = shlex.quote(first.name)
    if notification.reason == OUTAGE:
        yield CATCH_UP_ADVICE
    if kind == _AWAITED and first.ended_at is None and is_summary(notification):
        yield first.detail
    if kind == "auto_pause" and first.ended_at is None:
        yield f"To resume {first.name}, run: croncord job resume {name}"
    if kind == "channel" and first.ended_at is None:  # only admins may see its response
        yield "For the cause and the next step, run: croncord problem list"
    was_silenced = first.status == "new" and section_of(first) == Section.NEW_ERROR
    if kind == "failure" and was_silenced:
        yield f"If its error varies, you can run: croncord problem ack {name} --any-error"
    if "unstable" in notification.problem_counts:
        yield "Further relapses are not reported."
    if "open" in notification.problem_counts:
        yield "To stop the reminders, acknowledge the problem."


def _unnamed(notification: Notification) -> Counter[ChangeStatus]:
    named = Counter(it.status for it in notification.problems)
    return Counter(notification.problem_counts) - named


def _returned_node(notification: Notification) -> ProblemChange | None:
    """Return the end of a node alert that follows worse news, and so could be overlooked."""
    others = notification.problems[1:]
    return next((it for it in others if it.status == "ended" and it.key.startswith("nodes/")), None)


def _listed(notification: Notification) -> list[ProblemChange]:
    """Return the problems that add something to the headline and to those before them.

    One success ends both a job's failure and its lateness, and each of them says "recovered".
    """
    stated: set[tuple[str, str]] = set()
    found = []
    node = _returned_node(notification)
    for index, it in enumerate(notification.problems):
        subject = it.job_id or it.key
        parts = [part for part in it.summary.split(STILL_OPEN) if (subject, part) not in stated]
        stated.update((subject, part) for part in parts)
        is_in_alert = notification.is_paused and it.key == f"auto_pause/{notification.job_id}"
        if index and it is not node and not is_in_alert and parts:
            found.append(replace(it, summary=STILL_OPEN.join(parts)))
    return found


def _list(
    problems: Sequence[ProblemChange],
    notification: Notification,
    timeouts: Timeouts,
    causes: dict[str, str],
) -> Iterator[str]:
    """Yield a section's lines. `causes` has the first name of each cause that was stated."""
    alike: dict[tuple[str, str, tuple[str, ...]], list[ProblemChange]] = {}
    for it in problems:
        cause = "" if it.status == "ended" else _cause(it)
        words = _words(it, timeouts)
        if it.late_failures:
            words += f" ({plural(it.late_failures.runs, 'failure')} reported late)"
        alike.setdefault((words, cause, _late_errors(it, cause)), []).append(it)
    for (words, cause, late_errors), same in alike.items():
        for part in _in_lines(same):
            line = f"- {', '.join(it.name for it in part)}: {words}{_time(part, notification)}"
            shown = cause
            if cause in causes:
                shown = min(cause, f"same cause as {causes[cause]}", key=len)
            causes.setdefault(cause, part[0].name)
            yield f"{line}: {shown}" if shown else line
        yield from (f"  {it}" for it in late_errors)


def _in_lines(problems: Sequence[ProblemChange]) -> Iterator[Sequence[ProblemChange]]:
    longest = max(len(it.name) for it in problems) + len(", ")
    count = max(1, min(_NAMES_PER_LINE, _NAME_CHARACTERS_PER_LINE // longest))
    for start in range(0, len(problems), count):
        yield problems[start : start + count]


def _words(problem: ProblemChange, timeouts: Timeouts) -> str:
    if problem.summary.startswith(TIMED_OUT):
        return problem.summary + limit_words(timeouts, problem.job_id)
    return _SENTENCE_OF_STATE.get(problem.summary, problem.summary)


def _cause(problem: ProblemChange) -> str:
    """Omit a cause that only repeats the summary: a timeout without output, or a silent node."""
    if problem.detail == reason_words(Reason.TIMEOUT) or problem.summary.startswith(_NO_RESULT):
        return ""
    return "" if problem.key == _AWAITED else _one_line(problem.detail)


def _one_line(text: str) -> str:
    return " ".join(text.split())


def _time(problems: Sequence[ProblemChange], notification: Notification) -> str:
    if section_of(problems[0]) == Section.OPEN:
        return f" (for {_duration(problems, notification.at)})"
    if problems[0].ended_at is None or notification.reason == OUTAGE:
        return ""
    is_timed = _longest(problems, notification.at) >= _TIMED_FROM
    return f" (lasted {_duration(problems, notification.at)})" if is_timed else ""


def _duration(problems: Sequence[ProblemChange], now: datetime) -> str:
    return ("up to " if len(problems) > 1 else "") + _span(_longest(problems, now))


def _longest(problems: Sequence[ProblemChange], now: datetime) -> timedelta:
    return max((it.ended_at or now) - it.since for it in problems)


def _span(duration: timedelta) -> str:
    seconds = max(1, round(duration.total_seconds()))
    return span(seconds if seconds < 120 else round(seconds / 60) * 60)
