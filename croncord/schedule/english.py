"""Translation of English schedules, such as "weekdays 8:00", to cron expressions.

Every word must fit the grammar, so no part of a text is ignored. Jobs store only the translation.
"""

import re
from typing import Final

from croncord.errors import ScheduleError
from croncord.schedule.dialect import WEEKDAY_NAMES
from croncord.text.schedule_syntax import MAX_LENGTH

_EXAMPLES: Final = (
    "Examples: “weekdays 8:00”, “every 15 minutes”, “mon, wed 6pm”, “1st of the month 03:00”, "
    "or a cron expression such as 30 2 * * *"
)
_WEEKDAYS: Final = {"tues": 2, "weds": 3, "thur": 4, "thurs": 4} | {
    spelling.lower(): number
    for number, name in enumerate(WEEKDAY_NAMES[:7])
    for spelling in (name, name[:3], f"{name}s")
}
_DAY_GROUPS: Final = {"weekday": range(1, 6), "weekend": (0, 6)}
_ORDINALS: Final = {"first": 1, "second": 2, "third": 3, "fourth": 4, "fifth": 5}
_BUSINESS_DAY: Final = "business day"
_EVERY_DAY: Final = "* * *"

_TIME: Final = r"(?:\d\d?(?::\d\d)? ?[ap]m|\d\d?:\d\d|noon|midnight)"
_TIMES: Final = re.compile(rf"(?:^|[ ,])(?:at )?({_TIME}(?:,(?:at )?{_TIME})*)(?:$|[ ,])")
_INTERVAL: Final = re.compile(
    r"(?:^|[ ,])every (?:(\d+) ?)?(seconds?|secs?|minutes?|mins?|hours?|hrs?|[smh])"
    r"(?: at :([0-5]\d))?(?:$|[ ,])"
)
_HOURS: Final = re.compile(r"\d ?(?:[ap]m)?-\d|between \d|(?:working|business|office) hours")
_FOR_HOURS: Final = (
    "a range of hours needs a cron expression: `*/15 9-16 * * MON-FRI` runs every 15 minutes "
    "from 09:00 to 16:45 on weekdays"
)
_MONTHLY: Final = re.compile(r"(?:every )?(.+) of (?:every )?month|(?:monthly|every month)[ ,](.+)")


def to_cron(text: str) -> str:
    """Translate an English schedule. Return any other expression unchanged, even an invalid one.

    Raises ScheduleError for English that is ambiguous or has no cron expression.
    """
    if not _is_english(text):
        return text
    words = _simplify(text)
    if words in {"manual", "manually", "never"}:
        return "@manual"
    if _INTERVAL.search(words) and _HOURS.search(words):
        raise _refusal(_FOR_HOURS)
    found = _TIMES.search(words) or _INTERVAL.search(words)
    if found is None:
        raise _refusal(
            f"{text!r} has no time of day, such as 8:00 or 6pm, and no interval in minutes or hours"
        )
    rest = f"{words[: found.start()]} {words[found.end() :]}".strip()
    if 0 < found.start() < found.end() < len(words):
        raise _refusal(
            f"{text!r} must have its time either before or after the days, and nothing else"
        )
    if found.re is _INTERVAL:
        if rest and found[0].strip(" ,") == "every second":
            raise _refusal("“every second” with a day is ambiguous")
        clock = _interval(int(found[1] or 1), found[2][0], found[3])
        return f"{clock} {_days(rest or 'daily')}"
    if not rest:
        raise _refusal(f"{text!r} does not say on which days")
    days = _days(rest)
    if "midnight" in words and days != _EVERY_DAY:
        raise _refusal("midnight can be the start or the end of that day; write 0:00 or 23:59")
    return f"{_times(re.findall(_TIME, found[1]))} {days}"


def reject_english(expr: object) -> None:
    """Raise a ScheduleError that names the cron expression, if `expr` is English."""
    if not isinstance(expr, str):
        return
    try:
        cron = to_cron(expr)
    except ScheduleError:
        if expr.lower().startswith("every "):  # no mistyped cron expression begins like this
            raise
        return  # the cron parser reports it
    if cron != expr:
        raise ScheduleError(f"{expr!r} is not a cron expression; write `{cron}`")


def _is_english(text: str) -> bool:
    """Look for a word or a colon, which the first two fields of a cron expression never have."""
    if len(text) > MAX_LENGTH or "*" in text or text.lstrip().startswith("@"):
        return False
    return re.search(r"[a-z]{2}|:", " ".join(text.lower().split()[:2])) is not None


def _simplify(text: str) -> str:
    """Drop filler words, and write lists with `,` and ranges with `-`."""
    synonyms = {"each": "every", "hourly": "every hour", "everyday": "daily"}
    words = re.sub(r"([ap])\.m\.?", r"\1m", text.lower()).removesuffix(".").split()
    plain = " ".join(synonyms.get(it, it) for it in words if it not in {"on", "the"})
    plain = re.sub(r",? (?:and|&) | ?, ?", ",", plain)
    plain = re.sub(r"\b(?:business |working |work ?)days?\b", _BUSINESS_DAY, plain)
    return re.sub(r" (?:to|through) | ?[-\u2013] ?", "-", plain)


def _interval(count: int, unit: str, minute: str | None) -> str:
    cycle, cycle_name = {"s": (60, "a minute"), "m": (60, "an hour"), "h": (24, "a day")}[unit]
    if minute and unit != "h":
        raise _refusal(f"“at :{minute}” requires an interval in hours")
    if not count:
        raise _refusal("the interval must not be 0")
    if unit != "h" and count % cycle == 0:
        return _interval(count // cycle, "m" if unit == "s" else "h", None)
    if cycle % count:
        raise _refusal(
            f"cron cannot divide {cycle_name} into steps of {count}{unit}; "
            f"for a fixed interval, write @every {count}{unit}"
        )
    if count == cycle:
        raise _refusal("a daily schedule needs a time of day, as in “every day at 2:30”")
    step = "*" if count == 1 else f"*/{count}"
    return {"s": f"{step} * *", "m": f"{step} *", "h": f"{int(minute or 0)} {step}"}[unit]


def _times(texts: list[str]) -> str:
    unclear = [it for it in texts if re.fullmatch(r"(?:[1-9]|1[012]):\d\d", it)]
    if unclear and any(it.endswith("m") for it in texts):
        raise _refusal(f"{unclear[0]} needs am or pm, like the other times")
    times = {_time(it) for it in texts}
    hours = {hour for hour, _ in times}
    minutes = {minute for _, minute in times}
    if len(hours) * len(minutes) != len(times):
        raise _refusal("these times do not fit one cron expression; write one schedule per line")
    return f"{_field(minutes)} {_field(hours)}"


def _time(text: str) -> tuple[int, int]:
    digits = {"noon": "12", "midnight": "0"}.get(text, text.rstrip(" apm"))
    hour, minute = (int(it or 0) for it in digits.partition(":")[::2])
    is_12_hour = text.endswith("m")
    if minute > 59 or hour not in (range(1, 13) if is_12_hour else range(24)):
        raise _refusal(f"{text} is not a time of day")
    return (hour % 12 + 12 * text.endswith("pm") if is_12_hour else hour), minute


def _days(text: str) -> str:
    """Return the fields for the day of the month, the month and the weekday."""
    if text in {"daily", "every day"}:
        return _EVERY_DAY
    if text.removeprefix("every ") == _BUSINESS_DAY:
        return "B * *"
    if monthly := _MONTHLY.fullmatch(text):
        if text.startswith("every ") and not text.startswith(
            ("every month", "every last", "every first", "every 1st")
        ):
            raise _refusal(f"{text!r} can mean a date or an interval; omit “every” for a date")
        return _days_of_month((monthly[1] or monthly[2]).removesuffix(" day"))
    entries = re.sub(r"^(?:weekly|every week|every) ", "", text).split(",")
    return f"* * {_field({day for it in entries for day in _weekdays(it)})}"


def _days_of_month(text: str) -> str:
    if text.endswith(" business"):
        days = ",".join(map(_business_day, text.removesuffix(" business").split(",")))
        return f"{days} * *"
    which, _, name = text.partition(" ")
    if name not in _WEEKDAYS:
        days = "L" if text == "last" else _field({_ordinal(it, 31) for it in text.split(",")})
        return f"{days} * *"
    return f"* * {_WEEKDAYS[name]}" + ("L" if which == "last" else f"#{_ordinal(which, 5)}")


def _business_day(text: str) -> str:
    if text == "last":
        return "-1B"
    which = text.removesuffix(" last")
    if text.endswith("-last"):
        raise _refusal(f"{text!r} can mean one day or a range; for one day, write as in “2nd last”")
    return f"{'' if which == text else '-'}{_ordinal(which, 31)}B"


def _ordinal(text: str, most: int) -> int:
    found = re.fullmatch(r"(\d+)(?:st|nd|rd|th)", text)
    number = int(found[1]) if found else _ORDINALS.get(text, 0)
    if not 1 <= number <= most:
        raise _refusal(f"{text!r} is not an ordinal number from 1 to {most}, such as 2nd")
    return number


def _weekdays(text: str) -> list[int]:
    if group := _DAY_GROUPS.get(text.removesuffix("s")):
        return list(group)
    names = text.split("-", 1) if "-" in text else text.split(" ")
    if not all(name in _WEEKDAYS for name in names):
        raise _refusal(f"{text!r} is not a day of the week or of the month")
    days = [_WEEKDAYS[name] for name in names]
    if "-" not in text:
        return days
    if days[0] == days[1]:
        raise _refusal(f"{text!r} can mean one day or the whole week")
    return [(days[0] + step) % 7 for step in range((days[1] - days[0]) % 7 + 1)]


def _field(numbers: set[int]) -> str:
    low = min(numbers)
    high = max(numbers)
    is_range = 2 < len(numbers) == high - low + 1
    return f"{low}-{high}" if is_range else ",".join(map(str, sorted(numbers)))


def _refusal(cause: str) -> ScheduleError:
    return ScheduleError(f"{cause}. {_EXAMPLES}")
