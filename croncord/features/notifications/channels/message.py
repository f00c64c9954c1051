"""A notification in the parts from which the senders build a request, and its shorter versions."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TypeVar

from msgspec.structs import replace

from croncord.domain.notifications.model import LateResult, Notification, ProblemChange
from croncord.domain.notifications.problem_text import with_late_errors
from croncord.domain.notifications.text import (
    CUT_MARK,
    JobFacts,
    circumstances,
    headline,
    output,
    plain_text,
)
from croncord.domain.runs.failure_cause import error_of
from croncord.text.ansi import readable
from croncord.text.format import plural

CAUSE_OMITTED: Final = "(cause omitted)"
_WithTexts = TypeVar("_WithTexts", Notification, LateResult)


class Room(NamedTuple):
    """How much of each part a message keeps. The defaults give the shortest message."""

    lines: int = 0
    """The number of lines below the headline."""
    line: int = 400
    """The characters of the headline and of each line."""
    first_cause: int = 100
    """The characters of the error that the headline is about."""
    problems: int = 1
    """The number of problems that are named."""
    causes: int = 3
    """The number of different errors that are shown."""
    cause: int = 100
    """The characters of each other error."""
    output: int = 0
    """The characters at the end of each run's logs."""
    results: int = 0
    """The number of a backlog's other results, or of each problem's late errors."""


class Message(NamedTuple):
    """A notification being sent. Its text is not yet escaped, so it can be cut anywhere."""

    id: str
    """The delivery ID, which stays the same across retries."""
    notice: Notification
    link: str
    """URL of the run or job page, or empty."""
    cluster_id: str
    facts: JobFacts
    headline: str
    lines: Sequence[str]
    output: str
    is_shortened: bool = False

    @property
    def text(self) -> str:
        return plain_text(self.notice.kind, self.headline, self.lines, self.link, self.output)


def whole_message(
    delivery_id: str, notification: Notification, link: str, cluster_id: str, facts: JobFacts
) -> Message:
    parts = (
        headline(notification, facts),
        circumstances(notification, facts),
        output(notification, facts),
    )
    return Message(delivery_id, notification, link, cluster_id, facts, *parts)


def shortened(message: Message, room: Room) -> Message:
    """Return the message within the room. Whatever is cut or omitted leaves a mark."""
    notification = replace(
        message.notice,
        error=clipped(error_of(message.notice), room.first_cause),
        problems=tuple(_with_short_causes(message.notice.problems[: room.problems], room)),
        other_results=message.notice.other_results[: room.results],
    )
    is_same = notification == message.notice
    lines = message.lines if is_same else circumstances(notification, message.facts)
    kept = [clipped(it, room.line) for it in lines[: room.lines]]
    omitted = _omitted_details(notification) if len(kept) < len(lines) else []
    if message.output and not room.output:
        omitted.append("the logs")
    if omitted:
        kept.append(f"Omitted to fit the size limit: {', and '.join(omitted)}.")
    short = _with_short_fields(notification, room)
    # Each result of a backlog keeps its own end.
    is_backlog = bool(message.notice.other_results)
    logs = output(short, message.facts) if is_backlog else _end_of(message.output, room.output)
    return message._replace(
        notice=short,
        headline=clipped(message.headline, room.line),
        lines=kept,
        output=logs if room.output else "",
        is_shortened=True,
    )


def without_printed_text(message: Message) -> Message | None:
    """Return the message without errors and logs, or None if it has none."""
    known = message.notice
    problems = tuple(
        with_late_errors(replace(it, detail=it.detail and CAUSE_OMITTED), 0)
        for it in known.problems
    )
    notification = replace(known, error="", excerpt="", other_results=(), problems=problems)
    if notification == known:
        return None
    bare = whole_message(message.id, notification, message.link, message.cluster_id, message.facts)
    note = "Errors and logs are omitted, because the channel has rejected them."
    return bare._replace(lines=[note, *bare.lines])


def clipped(text: str, units: int) -> str:
    """Cut the middle out of a text that has more UTF-16 units, since both ends tend to matter."""
    encoded = text.encode("utf-16-le", "replace")
    if len(encoded) <= 2 * units:
        return text
    end = units // 3
    parts = encoded[: 2 * (units - end - 1)], encoded[-2 * end :]
    return "…".join(it.decode("utf-16-le", "ignore") for it in parts)


def _with_short_causes(problems: Sequence[ProblemChange], room: Room) -> Iterator[ProblemChange]:
    """Two errors that differ only in what was cut must not look the same, so the second is omitted."""
    whole: dict[str, str] = {}
    for it in problems:
        is_first = it.detail == problems[0].detail
        short = clipped(it.detail, room.first_cause if is_first else room.cause)
        if short and len(whole) < room.causes:
            whole.setdefault(short, it.detail)
        is_shown = whole.get(short) == it.detail or len(it.detail) <= len(CAUSE_OMITTED)
        shown = replace(it, detail=short if is_shown else CAUSE_OMITTED)
        yield with_late_errors(shown, room.results)


def _omitted_details(notification: Notification) -> list[str]:
    if notification.kind == "approval":
        return ["some of the inputs to approve"]
    if (others := sum(notification.problem_counts.values()) - 1) > 0:
        return [f"further details and {plural(others, 'other problem')}"]
    return ["further details"]


def _with_short_fields(notification: Notification, room: Room) -> Notification:
    """Cut the free text that programs get besides the message."""
    results = tuple(_with_short_texts(it, room) for it in notification.other_results)
    return replace(_with_short_texts(notification, room), other_results=results)


def _with_short_texts(value: _WithTexts, room: Room) -> _WithTexts:
    excerpt = value.excerpt
    if len(excerpt) > room.output:
        excerpt = _end_of(readable(excerpt), room.output)
    return replace(value, excerpt=excerpt, detail=clipped(value.detail, room.line))


def _end_of(logs: str, characters: int) -> str:
    """Return the marked end of the logs. It begins with a whole line if that costs little."""
    rest = logs.removeprefix(CUT_MARK)
    if len(rest) <= characters:
        return logs
    start = len(rest) - characters
    line_break = rest.find("\n", start - 1, start + characters // 2)
    return CUT_MARK + rest[start if line_break < 0 else line_break + 1 :]
