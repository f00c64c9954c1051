"""Validation of a crontab entry's time fields by the rules of its cron.

CronCord's own syntax is more permissive. An expression that cron rejects has no meaning to
preserve, and one that cron accepts but never runs must not start running after the import.
"""

import re
from types import MappingProxyType

from croncord.features.imports.crontab.dialects import Cron
from croncord.features.imports.crontab.lines import NotCron, NotImported
from croncord.schedule.dialect import DAY, FIELDS, WEEKDAY, Field, top

WORDS = MappingProxyType(
    {
        "@yearly": "@yearly",
        "@annually": "@annually",
        "@monthly": "@monthly",
        "@weekly": "@weekly",
        "@daily": "@daily",
        "@midnight": "@midnight",
        "@hourly": "@hourly",
        "@reboot": "@manual",
    }
)
_ITEM = re.compile(
    r"\*(?:/(?P<star>\d+))?"
    r"|(?P<from>\w+)?~(?P<to>\w+)?(?P<drawn_step>/\d+)?"
    r"|(?P<low>\w+)(?:-(?P<high>\w+))?(?:/(?P<step>\d+))?",
    re.ASCII,
)
_ITEM_MAX = 1000
"""cron accepts no longer number, and `int` raises an error for a much longer one."""


def word_schedule(word: str) -> str:
    """Return the schedule of an `@word`. Raises NotCron if it is unknown.

    `@reboot` becomes `@manual`, because the host's boot triggers the job.
    """
    try:
        return WORDS[word.lower()]
    except KeyError:
        raise NotCron(f"{word} is not one of {', '.join(WORDS)}") from None


def column_schedule(columns: list[str], cron: Cron) -> tuple[str, list[str]]:
    """Return the expression for five time fields, and notes. Raises NotImported.

    A random range such as `6~15`, which cron resolves once at startup, becomes `H(6-15)`.
    """
    notes: list[str] = []
    texts = [
        ",".join(_item(field, item, cron, notes) for item in column.split(","))
        for field, column in zip(FIELDS[1:], columns, strict=True)
    ]
    return " ".join(texts), notes


def _item(field: Field, item: str, cron: Cron, notes: list[str]) -> str:
    m = _ITEM.fullmatch(item) if len(item) <= _ITEM_MAX else None
    if m is None or ("~" in item and not cron.draws):
        raise NotCron(f"{field.name}: {cron.name} does not accept {item!r}")
    if any(text and int(text.lstrip("/")) == 0 for text in m.group("star", "drawn_step", "step")):
        raise NotCron(f"{field.name}: the step must not be 0")
    if "~" in item:
        return _random_range(field, item, m, cron, notes)
    if m["low"] is None:
        if cron.wraps == "always" and field is DAY and m["star"]:
            return f"{m['star']}-31/{m['star']}"  # busybox counts days from 0
        return item
    low = _value(field, m["low"], cron)
    if m["high"] is None:
        return _single(field, item, m, cron)
    high = _value(field, m["high"], cron)
    if low > high and not _allows_descending(field, high, cron):
        also = " (unlike cronie)" if field is WEEKDAY and high == 0 else ""
        raise NotImported(
            f"{field.name}: the range {item!r} is descending, so {cron.name} never runs it{also}; "
            "write two ranges if it should wrap around"
        )
    return item


def _allows_descending(field: Field, high: int, cron: Cron) -> bool:
    return cron.wraps == "always" or (cron.wraps == "sunday" and field is WEEKDAY and high == 0)


def _single(field: Field, item: str, m: re.Match[str], cron: Cron) -> str:
    if m["step"] is None or cron.counts_from:
        return item
    if cron.wraps == "always":
        return m["low"]  # busybox ignores the step
    raise NotCron(f"{field.name}: {cron.name} does not accept {item!r}")


def _random_range(field: Field, item: str, m: re.Match[str], cron: Cron, notes: list[str]) -> str:
    if m["drawn_step"]:
        raise NotImported(
            f"{field.name}: {item!r} combines a random range with a step, which is not supported"
        )
    low = field.low if m["from"] is None else _value(field, m["from"], cron)
    high = top(field) if m["to"] is None else min(_value(field, m["to"], cron), top(field))
    if low > high:
        raise NotCron(f"{field.name}: the range {item!r} is descending")
    notes.append(
        f"{item} becomes H({low}-{high}): each job gets a random value in that range, and keeps it"
    )
    return f"H({low}-{high})"


def _value(field: Field, text: str, cron: Cron) -> int:
    if text.isdigit():
        value = int(text)
    elif text.lower() in field.names:
        value = field.low + field.names.index(text.lower())
    else:
        raise NotCron(f"{field.name}: {cron.name} does not accept {text!r}")
    if not field.low <= value <= field.high:
        raise NotCron(f"{field.name}: {value} is not between {field.low} and {field.high}")
    return value
