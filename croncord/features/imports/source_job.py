"""A job read from another scheduler, and shared helpers for importers."""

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


class SourceTimes(Protocol):
    """A job's run times by the rules of the source scheduler."""

    def after(self, moment: datetime) -> Iterator[datetime]:
        """Yield the run times after `moment`, in order, in UTC."""


@dataclass
class Found:
    """A job of the source scheduler and the fields of the equivalent CronCord job."""

    label: str
    """Its name in the source scheduler."""
    fields: dict[str, Any] = field(default_factory=dict)
    """Keyed by API field name; empty if the job is rejected."""
    remarks: list[str] = field(default_factory=list)
    """Differences in behaviour, and required manual steps."""
    refusal: str = ""
    """Why the job cannot be imported."""
    times: SourceTimes | None = None
    """None if the job has no schedule or its run times cannot be predicted."""
    stop_command: str = ""
    """A command that stops the job in the source scheduler, given its label as an argument."""


class Refused(Exception):
    """A job cannot be imported; the message gives the reason."""


def plain_name(text: str) -> str:
    """Convert `text` to a valid job name."""
    return " ".join(_FORBIDDEN.sub("-", text).split())[:NAME_MAX].strip() or "job"


def free_name(text: str, taken: set[str], mark: str) -> str:
    """Return a unique job name, appending `mark` on a collision, and add it to `taken`."""
    wanted, mark = plain_name(text), plain_name(mark)
    ends = chain(["", f"-{mark}"], (f"-{mark}-{number}" for number in count(2)))
    name = next(name for end in ends if (name := wanted[: NAME_MAX - len(end)] + end) not in taken)
    taken.add(name)
    return name


def is_on(value: object) -> bool:
    """Interpret a boolean setting, which may be written as a number."""
    return value not in (0, "0", False, None, "")


def whole(fields: Mapping[str, Any], name: str, default: int = 0) -> int:
    """Return a field as a non-negative integer, also accepting a string. Raises Refused."""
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
    """Return an optional field that must be a JSON object. Raises Refused."""
    value = fields.get(name) or {}
    if not isinstance(value, dict):
        raise Refused(f"{name} must be an object, not {value!r}")
    return value


def json_of(text: str, name: str, line: int = 1) -> Any:
    """Parse JSON that starts at `line` of the file `name`. Raises ConfigError."""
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
