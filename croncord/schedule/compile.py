"""Schedule compiler for all kinds of expression."""

import contextlib
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import lru_cache

from croncord.errors import ScheduleError
from croncord.schedule.business import MONDAY_TO_FRIDAY, BusinessCalendar
from croncord.schedule.cron import cron_table
from croncord.schedule.day_table import Origin
from croncord.schedule.dialect import ALIASES, canonical_cron
from croncord.schedule.extended import compile_extended, parse_extended
from croncord.schedule.instants import first_reached
from croncord.schedule.kinds import (
    AtSchedule,
    CronSchedule,
    EverySchedule,
    ManualSchedule,
    Schedule,
    UnionSchedule,
    to_seconds,
)
from croncord.schedule.rules import clock_rule
from croncord.schedule.zones import Zone, zone
from croncord.text.parsing import close_matches, normalize_duration, normalize_pasted_text
from croncord.text.schedule_syntax import (
    DURATION,
    MAX_LENGTH,
    check_text,
    is_after_end,
    is_extended,
    period_seconds,
)

_WORDS = (*ALIASES, "@every", "@at", "@manual", "@after-end", "@oncalendar", "@rrule")
_STRIP_CHARACTERS = " \t\r\n`'\"\u2018\u2019\u201c\u201d\u201e"
"""Whitespace and quotation marks that can surround a pasted expression."""
_SPREAD = re.compile(r"(?:^|[\s,])h(?:[(/,\s]|$)", re.IGNORECASE)
_AT = re.compile(
    r"(\d{4}-\d\d-\d\d)[t ](\d\d:\d\d)(?::(\d\d)(?:\.0+)?)?\s*(z|[+-]\d\d:\d\d)?", re.IGNORECASE
)


def is_spread(expr: str) -> bool:
    """Whether `expr` uses `H`, so that its times depend on the job's key."""
    return _SPREAD.search(expr) is not None


def as_typed(expr: str) -> str:
    """Convert a pasted expression to its plain typed form.

    A valid expression keeps its spelling. Jobs are stored with the result.
    """
    if len(expr) > MAX_LENGTH:
        return expr
    text = normalize_pasted_text(expr).strip(_STRIP_CHARACTERS)
    if re.match(r"(?i)(?:@rrule|dtstart|rrule|freq)\b", text):
        text = " ".join(text.replace("\\n", " ").split())
        return text if text.startswith("@") else f"@rrule {text}"
    text = re.sub(r"(?i)^oncalendar ?= ?", "@oncalendar ", text)
    word, _, rest = text.partition(" ")
    if word.lower() in {"@every", "@after-end"} and not DURATION.fullmatch(
        rest.lower().replace(" ", "")
    ):
        with contextlib.suppress(ValueError):
            return f"{word.lower()} {normalize_duration(rest)}"
    return text


def expression_lines(text: str) -> list[str]:
    """Split text with one expression per line. The lines of a pasted recurrence rule stay together."""
    lines: list[str] = []
    for line in filter(None, map(str.strip, text.splitlines())):
        part = re.match(r"DTSTART|RRULE:|EXDATE|EXRULE|RDATE", line.upper())
        previous = lines[-1].upper() if lines else ""
        if (
            part
            and previous.startswith(("@RRULE", "DTSTART", "RRULE:"))
            and part[0] not in previous
        ):
            lines[-1] += f" {line}"
        else:
            lines.append(line)
    return lines


def normalise(expr: str, hash_key: str = "") -> str:
    """Return the canonical form of `expr`: aliases and `H` resolved, names as numbers.

    Idempotent. Raises ScheduleError if `expr` cannot be parsed.
    """
    check_text(expr)
    # Without H all jobs share one cache entry, whatever their keys.
    return _normalise(expr.strip(), hash_key if is_spread(expr) else "")


@lru_cache(maxsize=65536)
def _normalise(text: str, hash_key: str) -> str:
    if is_extended(text):
        return parse_extended(text, hash_key).text
    if not text.startswith("@"):
        return canonical_cron(text, hash_key)
    word, _, rest = text.partition(" ")
    word, rest = word.lower(), rest.strip()
    if word in {"@every", "@after-end"}:
        return f"{word} {period_seconds(word, rest)}s"
    if word == "@at":
        return f"@at {_instant_text(rest)}"
    if rest or word not in _WORDS:
        raise _unknown_word(word, rest)
    return ALIASES.get(word, word)


@lru_cache(maxsize=65536)
def zones_of(exprs: tuple[str, ...], tz: str) -> tuple[str, ...]:
    """Return the time zones in which the expressions repeat at times of day. Raises ScheduleError."""
    zones = set()
    for text in map(normalise, exprs):
        if is_extended(text):
            zones.add(parse_extended(text).base.zone or tz)
        elif not text.startswith("@"):
            zones.add(tz)
    return tuple(sorted(zones))


def _unknown_word(word: str, rest: str) -> ScheduleError:
    if word == "@reboot":
        return ScheduleError(
            "@reboot is not supported as a schedule; set target.on_boot (--on-boot) instead",
            hint="Use `@manual` with `target.on_boot` (`--on-boot`).",
        )
    if word == "@after":
        return ScheduleError(
            "@after is not a schedule; write `@after-end 10m` to run 10 minutes after the previous "
            "run ends. For Dkron's @after, which runs once, use @at"
        )
    if word in _WORDS:
        return ScheduleError(f"{word} takes no argument; remove {rest!r}")
    close = close_matches(word[:32], _WORDS, n=1)
    known = f"did you mean {close[0]}?" if close else f"use one of {', '.join(_WORDS)}"
    return ScheduleError(f"{word!r} is not a known schedule; {known}")


def _instant_text(text: str) -> str:
    m = _AT.fullmatch(text)
    try:
        if m is None:
            raise ValueError(text)  # noqa: TRY301  # one answer for a bad shape and a bad number
        moment = datetime.fromisoformat(f"{m[1]}T{m[2]}:{m[3] or '00'}{(m[4] or '').upper()}")
    except ValueError:
        raise ScheduleError(
            f"@at: {text!r} is not a time such as 2027-01-01T00:00:00Z, "
            "or 2027-01-01T00:00:00 in the job's time zone"
        ) from None
    if not 1970 < moment.year < 2199:
        raise ScheduleError("@at: the year must be between 1971 and 2198")
    if moment.tzinfo is None:
        return moment.isoformat()
    return moment.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def compile_schedule(
    expr: str,
    tz: str,
    dst: str = "cron",
    *,
    anchor: datetime,
    hash_key: str = "",
    business: BusinessCalendar = MONDAY_TO_FRIDAY,
    processed: frozenset[Origin] = frozenset(),
    created_at: datetime | None = None,
) -> Schedule:
    """Compile `expr` for time zone `tz` and DST policy `dst`. Raises ScheduleError.

    `anchor` is the start of `@every` (the job's creation time or start_at, rounded down to the
    second); other kinds ignore it. `hash_key` seeds `H` and must never change for a job, so pass
    the job ID. Use `check_schedule` to check that the schedule ever fires.

    `business` defines the business days, and `processed` is a result of `processed_origins`.
    `@after-end` has no times of its own. An update of time zone rules after `created_at` (default:
    `anchor`) repeats or skips no local time.
    """
    text = normalise(expr, hash_key)
    place = zone(tz)
    if text.startswith("@every"):
        clock_rule(dst, wildcard=False)
        return EverySchedule(int(text[7:-1]), to_seconds(anchor))
    created = int((created_at or anchor).timestamp())
    plain = _compile(text, place, dst, place.updates_before(created))
    return plain or compile_extended(text, place, dst, business, processed, created=created)


@lru_cache(maxsize=65536)
def _compile(text: str, place: Zone, dst: str, past_updates: int) -> Schedule | None:
    """Return None for an extended expression, whose cache key includes the business days."""
    if is_extended(text):
        return None
    if text == "@manual" or is_after_end(text):
        clock_rule(dst, wildcard=False)
        return ManualSchedule()
    if text.startswith("@at"):
        clock_rule(dst, wildcard=False)
        return AtSchedule(_instant(text[4:], place, past_updates))
    table = cron_table(text)
    rule = clock_rule(dst, wildcard=table.wildcard)
    return CronSchedule((text, place, dst), table, place, rule, past_updates)


def _instant(text: str, place: Zone, past_updates: int) -> int:
    moment = datetime.fromisoformat(text)
    return to_seconds(moment) if moment.tzinfo else first_reached(moment, place, past_updates)


def compile_all(
    exprs: Sequence[str],
    tz: str,
    dst: str = "cron",
    *,
    anchor: datetime,
    hash_key: str = "",
    business: BusinessCalendar = MONDAY_TO_FRIDAY,
    processed: frozenset[Origin] = frozenset(),
    created_at: datetime | None = None,
) -> Schedule:
    """Compile the union of several expressions, with one run per instant.

    An empty list gives a manual schedule. See `compile_schedule` for arguments and errors.
    """
    members = {
        compile_schedule(
            e,
            tz,
            dst,
            anchor=anchor,
            hash_key=hash_key,
            business=business,
            processed=processed,
            created_at=created_at,
        )
        for e in exprs
    }
    firing = frozenset(m for m in members if m.fires_by_itself)
    if not firing:
        return compile_schedule("@manual", tz, dst, anchor=anchor)
    return UnionSchedule(firing) if len(firing) > 1 else next(iter(firing))


def next_times(
    expr: str,
    tz: str,
    after: datetime,
    n: int,
    dst: str = "cron",
    *,
    business: BusinessCalendar = MONDAY_TO_FRIDAY,
) -> list[datetime]:
    """Return the first `n` scheduled times strictly after `after`, as aware UTC datetimes.

    Returns fewer if the schedule ends. `@every` counts from `after`, and `H` uses an empty key.
    Raises ScheduleError for an invalid expression, time zone or policy, or a naive `after`.
    """
    schedule = compile_schedule(expr, tz, dst, anchor=after, business=business)
    found: list[datetime] = []
    for at in schedule.iterate(after):
        if len(found) >= n:
            break
        found.append(at)
    return found
