"""Display formatting of numbers, times and states. The current time is always an argument.

Full times include their time zone abbreviation. The only default zone is UTC.
"""

import re
import signal
from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from itertools import accumulate
from types import MappingProxyType

from markupsafe import Markup

from croncord.domain.reasons import REASONS, lost_cause
from croncord.domain.runs.status import BROKEN_STATES as BROKEN_STATES  # noqa: PLC0414 - for templates
from croncord.domain.runs.status import UNSUCCESSFUL_STATES as UNSUCCESSFUL_STATES  # noqa: PLC0414 - for templates
from croncord.domain.runs.status import shown_state, state_words
from croncord.domain.runs.status_style import look
from croncord.operations.jobs import JobAnswer, LastRun
from croncord.operations.runs import RunView
from croncord.schedule import zone_info
from croncord.text.ansi import readable as readable  # noqa: PLC0414 - for templates
from croncord.text.error_line import last_line
from croncord.text.format import count as count  # noqa: PLC0414 - templates use `fmt.count`
from croncord.text.timestamps import iso_utc

_MINUTE = 60
_HOUR = 3600
_DAY = 86400
_NEAR_DAYS = MappingProxyType({-1: "Yesterday", 0: "Today", 1: "Tomorrow"})
_DAYS_WITHOUT_YEAR = 180
_URL = re.compile(r"\bhttps?://[\w\[][^\s<>\"`]*", re.IGNORECASE)
_LINK = Markup('<a href="{0}" rel="noopener noreferrer">{0}</a>')


NOTICES = MappingProxyType(
    {
        "failure": "Failures",
        "recovery": "Recoveries",
        "missed": "Missed runs",
        "lost": "Lost runs",
        "late": "Late",
        "too_long": "Long runs",
        "warning": "Warnings",
        "success": "Every successful run",
        "output": "Output of every run",
    }
)

TRIGGERS = MappingProxyType(
    {
        "schedule": "on schedule",
        "manual": "manually",
        "catch_up": "as a catch-up run",
        "backfill": "as a backfill",
        "retry": "as a retry",
        "after": "after an upstream job",
        "every_node": "on every node",
        "elsewhere": "externally",
        "trial": "as a test run",
    }
)

_TRIGGER_MARKS = MappingProxyType(
    {"catch_up": "catch-up", "backfill": "backfill", "retry": "retry", "trial": "test run"}
)

_SAID_BY_STATE = frozenset(
    {
        ("timed_out", "timeout"),
        ("killed", "requested"),
        ("warning", "warning"),
        ("nothing_to_do", "nothing_to_do"),
        ("unreported", "unreported"),
    }
)
"""The shown states whose reason would only repeat them."""

_HOLDS = MappingProxyType(
    {
        "paused": "held until the job is resumed",
        "cluster_paused": "held until the cluster is resumed",
        "calendar": "held until the job's calendars allow it",
        "rollout_held": "held while a node that the rollout has changed is down",
    }
)

_SIGNAL_EXITS = range(129, 160)
_EXITS = MappingProxyType(
    {
        0: "success",
        126: "command not executable",
        127: "command not found",
    }
)


_MESSAGE_TIME = re.compile(
    r"""
    \d{4}-\d\d-\d\d\ \d\d:\d\d (?::\d\d)? (?:\.\d{3})? (?:\ UTC | (?=\ to\ [\d: -]{19}\ UTC))
    # Not users' values, such as NAME=TIME or the schedule `@at TIME`.
    | (?<=[ (]) (?<!@at\ ) \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z
    """,
    re.VERBOSE,
)
"""Matches the UTC times in messages. Stored messages have several formats, which cannot change."""

_NAME_COLUMN = 35
"""The characters of a job's name and tags that fit on one line."""
_cached = lru_cache(maxsize=4096)
"""An open page formats the same times again every few seconds."""


def run_state(run: RunView | LastRun) -> str:
    return shown_state(run.state, run.reason)


def job_state(job: JobAnswer) -> str:
    """Return the state to show for a job."""
    if job.last_run and job.state == job.last_run.state:
        return run_state(job.last_run)
    return job.exact_state


def extent(state: str, summary: str) -> str:
    """Return what a summary adds to the state's badge, such as "on 1 of 4 nodes"."""
    for reason in ("warning", "nothing_to_do", None):
        summary = summary.removeprefix(state_words(state, reason))
    return summary.strip()


def reason_words(reason: str | None) -> str:
    """Return a reason as a lowercase clause; empty for None."""
    if not reason:
        return ""
    return REASONS[reason].label if reason in REASONS else reason.replace("_", " ")


def hold_words(run: RunView) -> str:
    """Return why a run is held, as a lowercase clause; empty if it is not."""
    return _HOLDS.get(run.reason or "", "") if run.state == "pending" else ""


def instant(text: str | datetime | None) -> datetime | None:
    """Parse an API timestamp, passing None through. Raises ValueError."""
    if text is None or text == "":
        return None
    if isinstance(text, datetime):
        return text
    read = datetime.fromisoformat(text)
    return read.replace(tzinfo=UTC) if read.tzinfo is None else read.astimezone(UTC)


def just_after(when: str) -> str:
    """Return the time plus one millisecond, as the exclusive end of a range that includes it."""
    at = instant(when)
    return "" if at is None else iso_utc(at + timedelta(milliseconds=1))


@_cached
def stamp(when: str | datetime | None, zone: str = "UTC", *, seconds: bool = False) -> str:
    """Format a time with weekday and zone: `Tue 24 Nov 02:30 CET`."""
    at = instant(when)
    if at is None:
        return "–"
    local = at.astimezone(zone_info(zone or "UTC"))
    clock = f"{local:%H:%M:%S}" if seconds else f"{local:%H:%M}"
    return f"{local:%a} {local.day} {local:%b} {clock} {letters(local)}"


@_cached
def day_and_time(when: str | datetime, zone: str, today: date, *, seconds: bool = False) -> str:
    """Format a time as people say it: `Today 04:05`, `Sat 2 Jan 04:05`, `2 Jan 2026 04:05`."""
    at = instant(when)
    if at is None:
        return "–"
    local = at.astimezone(zone_info(zone))
    clock = f"{local:%H:%M:%S}" if seconds else f"{local:%H:%M}"
    days = (local.date() - today).days
    if days in _NEAR_DAYS:
        return f"{_NEAR_DAYS[days]} {clock}"
    if abs(days) < _DAYS_WITHOUT_YEAR:
        return f"{local:%a} {local.day} {local:%b} {clock}"
    return f"{local.day} {local:%b %Y} {clock}"


def day_in_sentence(when: str | datetime, zone: str, today: date) -> str:
    """Format a time like `day_and_time`, for the middle of a sentence: `today 04:05`."""
    text = day_and_time(when, zone, today)
    return text.lower() if text.startswith(tuple(_NEAR_DAYS.values())) else text


@_cached
def full_stamp(when: str | datetime | None, zone: str = "UTC") -> str:
    """Format a time with year and seconds."""
    at = instant(when)
    if at is None:
        return "–"
    local = at.astimezone(zone_info(zone or "UTC"))
    return f"{local.day} {local:%b %Y %H:%M:%S} {letters(local)}"


@_cached
def both_clocks(when: str | datetime | None, zone: str = "UTC") -> str:
    """Format a time in a zone and in UTC: `Tue 24 Nov 02:30:00 CET · 01:30 UTC`.

    The UTC date is added if it differs.
    """
    at = instant(when)
    if at is None or zone in ("", "UTC"):
        return full_stamp(when)
    utc = at.astimezone(UTC)
    day = "" if utc.date() == at.astimezone(zone_info(zone)).date() else f"{utc.day} {utc:%b} "
    return f"{stamp(at, zone, seconds=True)} · {day}{utc:%H:%M} UTC"


def on_clock(sentence: str, zone: str) -> str:
    """Convert the UTC times in a generated message to another time zone."""

    def converted(found: re.Match[str]) -> str:
        try:
            return full_stamp(found[0].removesuffix(" UTC"), zone)
        except (ValueError, OverflowError):  # a message can quote any input
            return found[0]

    return _MESSAGE_TIME.sub(converted, sentence)


def clock_time(when: str | datetime | None, zone: str = "UTC") -> str:
    """Format only the time of day, `02:30:00`, for lists whose date is known."""
    at = instant(when)
    return "–" if at is None else f"{at.astimezone(zone_info(zone or 'UTC')):%H:%M:%S}"


def letters(local: datetime) -> str:
    """Return the time zone abbreviation, or the UTC offset if there is none."""
    name = local.tzname() or ""
    return name if name[:1].isalpha() else f"UTC{local:%z}"


def duration(seconds: float | None) -> str:
    """Format a duration with at most two units: `0.4 s`, `3 min 12 s`, `1 d 8 h`."""
    if seconds is None:
        return "–"
    if seconds < 1:
        return f"{seconds:.1f} s" if seconds >= 0.05 else f"{seconds * 1000:.0f} ms"
    whole = round(seconds)
    if whole < 10:
        return f"{seconds:.1f} s".replace(".0 s", " s")
    if whole < _MINUTE:
        return f"{whole} s"
    for size, name, small, small_name in (
        (_DAY, "d", _HOUR, "h"),
        (_HOUR, "h", _MINUTE, "min"),
        (_MINUTE, "min", 1, "s"),
    ):
        if whole >= size:
            rest = whole % size // small
            return f"{whole // size} {name}" + (f" {rest} {small_name}" if rest else "")
    raise AssertionError(whole)


def relative(when: str | datetime | None, now: datetime) -> str:
    """Format a relative time: `in 8 h 5 min`, `3 min ago`, `now`. Past times have one unit."""
    at = instant(when)
    if at is None:
        return "–"
    seconds = (at - now).total_seconds()
    size = abs(seconds)
    if size < 1:
        return "now"
    if seconds < 0:
        return f"{_largest_unit(size)} ago"
    if size < _HOUR:
        return f"in {_largest_unit(size)}"
    unit = _MINUTE if size < _DAY else _HOUR
    return f"in {duration(size // unit * unit)}"


def _largest_unit(seconds: float) -> str:
    for size, name in ((_DAY, "d"), (_HOUR, "h"), (_MINUTE, "min")):
        if seconds >= size:
            return f"{seconds // size:.0f} {name}"
    return f"{seconds:.0f} s"


def later(when: str, minutes: int) -> str:
    """Add minutes to a time and return it in API format."""
    at = instant(when)
    return "" if at is None else f"{at + timedelta(minutes=minutes):%Y-%m-%dT%H:%M:%SZ}"


def seconds_between(start: str | datetime | None, end: str | datetime | None) -> float | None:
    """Return the seconds from start to end, None when either is unknown."""
    first = instant(start)
    last = instant(end)
    return None if first is None or last is None else (last - first).total_seconds()


def byte_size(count: float | None) -> str:
    """Format a size in decimal units: `312 kB`, `1.2 MB`."""
    if count is None:
        return "–"
    if count < 1000:
        return f"{count:.0f} B"
    for unit in ("kB", "MB", "GB", "TB"):
        count /= 1000
        if count < 1000 or unit == "TB":
            return f"{count:.1f} {unit}" if count < 10 else f"{count:.0f} {unit}"
    raise AssertionError(count)


def exit_meaning(run: RunView) -> str:
    """Return `exit_words`, unless the job's `exit_codes` gave the code another meaning."""
    is_mapped = (run.state, bool(run.exit_code)) in {("succeeded", True), ("failed", False)}
    return "" if is_mapped else exit_words(run.exit_code, run.signal, run.image_digest)


def exit_words(
    exit_code: int | None, signal_number: int | None = None, image_digest: str = ""
) -> str:
    """Return the usual meaning of an exit status; empty if it has none."""
    if signal_number:
        return f"terminated by {_signal_name(signal_number)}"
    if exit_code is None:
        return ""
    if exit_code in _SIGNAL_EXITS:
        memory = ", often out of memory" if exit_code - 128 == signal.SIGKILL else ""
        return f"terminated by {_signal_name(exit_code - 128)}{memory}"
    where = " in the image" if image_digest and exit_code in (126, 127) else ""
    return _EXITS.get(exit_code, "") + where


def short_digest(digest: str) -> str:
    """Shorten an image digest to 12 digits, as container tools do."""
    return digest.rpartition(":")[2][:12]


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"


def error_or_last_line(run: RunView) -> str:
    return run.error or last_line(run.excerpt)


def run_status(run: RunView) -> str:
    """Return what a list says about a run's result: `Skipped: the job was paused`.

    The icon is enough for a success, and for a failure that a line of the log explains.
    """
    state = run_state(run)
    if state == "succeeded":
        return ""
    if state == "failed":
        return capitalized(reason_words(run.reason) or _exit_status(run))
    wait = run.wait.summary if run.wait else ""
    cause = " · ".join(filter(None, (run_cause(run), wait)))
    return f"{look(state).word}: {cause}" if cause else look(state).word


def run_cause(run: RunView) -> str:
    """Return why a run has its state, as a clause; empty if the state says it all."""
    if run.state == "lost":
        return lost_cause(run)
    if run.state == "missed" and run.trigger == "elsewhere":
        return run.detail
    if run.reason == "warning" and run.messages.warnings:
        return run.messages.warnings[-1]
    if (run_state(run), run.reason) in _SAID_BY_STATE:
        return ""
    return hold_words(run) or reason_words(run.reason)


def _exit_status(run: RunView) -> str:
    """Describe how a script ended, unless its log does. No log mentions a signal."""
    if run.exit_code is None:
        return exit_words(None, run.signal)
    meaning = exit_meaning(run)
    if run.signal or run.exit_code in _SIGNAL_EXITS:
        return meaning
    if error_or_last_line(run):
        return ""
    return f"exit code {run.exit_code}" + (f": {meaning}" if meaning else "")


def run_marks(run: RunView, zone: str, today: date) -> list[str]:
    """Return what distinguishes a run from the routine runs of its job, besides its item."""
    marks = [f"{name}={value}" for name, value in run.environment.items()]
    if run.is_canary:
        marks.append("canary")
    if run.attempt > 1:
        marks.append(f"attempt {run.attempt}")
    by = f" by {person(run.by)}" if run.by else ""
    if run.rerun_of:  # its row has the time of the original
        marks.append(f"rerun {day_in_sentence(run.decided_at, zone, today)}{by}")
    elif run.trigger == "manual":
        marks.append(f"started{by or ' manually'}")
    elif run.trigger in _TRIGGER_MARKS:
        marks.append(_TRIGGER_MARKS[run.trigger])
    if run.unusual:
        marks.append(f"unusual: {run.unusual}")
    return marks


def has_scheduled_second(run: RunView) -> bool:
    """Whether a run's time needs its seconds, as that of a job that runs twice a minute does."""
    at = instant(run.nominal_time)
    return run.trigger == "schedule" and at is not None and at.second != 0


def offset_words(milliseconds: float | None) -> str:
    """Format a clock offset with its sign: `+12 ms`, `−1.3 s`."""
    if milliseconds is None:
        return "–"
    size = abs(milliseconds)
    if milliseconds < 0:
        sign = "−"
    elif size >= 0.5:
        sign = "+"
    else:
        sign = ""  # it is shown as 0 ms
    if size >= 120_000:
        return f"{sign}{duration(size / 1000)}"
    return f"{sign}{size / 1000:.1f} s" if size >= 1000 else f"{sign}{size:.0f} ms"


def capitalized(text: str) -> str:
    """Capitalize the first letter and, unlike `str.capitalize`, keep the others."""
    return text[:1].upper() + text[1:]


def sentence(text: str) -> str:
    """Capitalize an error message and end it with a period."""
    text = text.strip()
    if not text:
        return ""
    period = "" if text.endswith((".", "!", "?")) else "."
    return capitalized(text) + period


def notification_kind(kind: str) -> str:
    """Return the label of a notification kind."""
    return NOTICES.get(kind, kind)


def tags_that_fit(name: str, tags: Sequence[str]) -> int:
    """Return how many tags to show, at least one. A tag's padding is as wide as two characters."""
    ends = accumulate(len(tag) + 2 for tag in tags)
    return max(1, sum(len(name) + end <= _NAME_COLUMN for end in ends))


def person(name: str) -> str:
    """Format an actor name: `user:ada` as `ada`, `token:deploy` as `token deploy`."""
    kind, colon, rest = name.partition(":")
    if not colon:
        return name
    if kind == "link":
        return "a sign-in link" if rest == "signin" else "the setup link"
    return rest if kind == "user" else f"{kind} {rest}"


def linked(text: str) -> Markup:
    """Escape a user's text, and turn its HTTP and HTTPS URLs into links."""
    parts = []
    end = 0
    for found in _URL.finditer(text):
        url = found[0]
        unopened = "".join(pair[1] for pair in ("()", "[]") if pair[0] not in url)
        url = url.rstrip(".,;:!?'" + unopened)
        if url.isprintable():  # direction marks could make it look like another URL
            parts += [text[end : found.start()], _LINK.format(url)]
            end = found.start() + len(url)
    return Markup().join([*parts, text[end:]])
