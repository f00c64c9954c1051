"""A job of another scheduler and what becomes of it."""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from itertools import chain, count
from typing import Any, NoReturn, Protocol

from croncord.errors import ConfigError

_FORBIDDEN = re.compile(r"[/\x00-\x1f\x7f]+")
NAME_MAX = 128


class OldTimes(Protocol):
    """When the old scheduler runs a job, by its own rules."""

    def after(self, moment: datetime) -> Iterator[datetime]:
        """Yield its runs after that, in order, in UTC."""


@dataclass
class Found:
    """A job as it was found, and the fields of the job that does the same."""

    label: str
    """What the old scheduler calls it."""
    fields: dict[str, Any] = field(default_factory=dict)
    """Named as the API names them; empty when it is refused."""
    remarks: list[str] = field(default_factory=list)
    """What differs, or has to be done by hand."""
    refusal: str = ""
    """Why it cannot be kept."""
    times: OldTimes | None = None
    """None when it never runs by itself, or nobody can know when."""


class Refused(Exception):
    """A job cannot be kept; the text says why."""


def plain_name(text: str) -> str:
    """Return a name that a job may have."""
    return " ".join(_FORBIDDEN.sub("-", text).split())[:NAME_MAX].strip() or "job"


def free_name(text: str, taken: set[str], mark: str) -> str:
    """Return a name that no other job has, with a mark where it would."""
    wanted, mark = plain_name(text), plain_name(mark)
    ends = chain(["", f"-{mark}"], (f"-{mark}-{number}" for number in count(2)))
    name = next(name for end in ends if (name := wanted[: NAME_MAX - len(end)] + end) not in taken)
    taken.add(name)
    return name


def is_on(value: object) -> bool:
    """Whether a switch is on, which may be written as a number."""
    return value not in (0, "0", False, None, "")


def whole(fields: Mapping[str, Any], name: str, default: int = 0) -> int:
    """Return a whole number from 0 on, also one that is written as text. Raises Refused."""
    value = fields.get(name)
    if value in (None, ""):
        return default
    try:
        number = int(value)
    except (TypeError, ValueError, OverflowError):
        raise Refused(f"{name} must be a number, not {value!r}") from None
    if number < 0 or number != float(value):
        raise Refused(f"{name} must be a non-negative integer, not {value!r}")
    return number


def table(fields: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    """Return an object that a job may have. Raises Refused."""
    value = fields.get(name) or {}
    if not isinstance(value, dict):
        raise Refused(f"{name} must be an object, not {value!r}")
    return value


def json_of(text: str, name: str, line: int = 1) -> Any:
    """Return what a file says in JSON, from that line on. Raises ConfigError."""
    try:
        return json.loads(text, parse_constant=_no_number)
    except json.JSONDecodeError as error:
        why = f"line {line + error.lineno - 1}: {error.msg}"
    except ValueError as error:
        why = f"line {line}: {error}"
    except RecursionError:
        why = "the data is nested too deeply"
    raise ConfigError(
        f"{name} is not valid JSON: {why}", hint="The file may be incomplete. Export it again."
    )


def _no_number(text: str) -> NoReturn:
    raise ValueError(f"{text} is not a valid number")
