"""Text forms of job fields that the CLI, the job form and job files share."""

import re
from collections.abc import Mapping
from typing import Any, Final

from croncord.domain.model import WaitCondition
from croncord.text.parsing import normalize_pasted_text

_CODES: Final = re.compile(r"([0-9]{1,3})(?:-([0-9]{1,3}))?")
_SHARE: Final = re.compile(r"([0-9]{1,9}) ?(%?)")
_FILE_OPTION: Final = re.compile(r"new|([a-z_-]+) ?= ?([^/]*)")
_PREVIOUS: Final = ":previous"


def parse_exit_codes(text: str) -> list[int]:
    """Parse `0, 24` or `64-78`. Raises ValueError."""
    codes: dict[int, None] = {}
    for word in dict.fromkeys(normalize_pasted_text(text).replace(",", " ").split()):
        match = _CODES.fullmatch(word)
        if not match or not int(match[1]) <= (last := int(match[2] or match[1])) <= 255:
            raise ValueError(
                f"{word[:64]!r} is not an exit code from 0 to 255 or a range such as 64-78"
            )
        codes |= dict.fromkeys(range(int(match[1]), last + 1))
    return [*codes]


def parse_share(text: str) -> int | str:
    """Parse a number of runs or a percentage. Raises ValueError."""
    match = _SHARE.fullmatch(normalize_pasted_text(text).strip())
    if not match:
        raise ValueError(f"{text[:64]!r} is not a whole number or a percentage such as 10%")
    return f"{int(match[1])}%" if match[2] else int(match[1])


def wait_condition(text: str) -> dict[str, Any]:
    """Parse `JOB`, `JOB:previous` or `/PATH,min_bytes=1,steady=30s,new`.

    A job name cannot contain `/`. Invalid options are left for validation to report.
    """
    if "/" not in text:
        job = text.removesuffix(_PREVIOUS)
        return {"job": job} if job == text else {"job": job, "date": "previous"}
    parts = text.split(",")
    options: dict[str, Any] = {}
    while match := _FILE_OPTION.fullmatch(parts[-1].strip()):
        parts.pop()
        name, value = (match[1].replace("-", "_"), match[2]) if match[1] else ("new", "true")
        options[name] = {"true": True, "false": False}.get(value, number_or_text(value))
    return options | {"file": ",".join(parts)}


def number_or_text(text: str) -> int | str:
    """Return a whole number, or any other text unchanged, for validation to report."""
    return int(text) if text.isdecimal() and len(text) < 20 else text


def wait_condition_text(condition: Mapping[str, Any]) -> str:
    """Format a condition in its API form in the syntax of `wait_condition`."""
    if condition["job"]:
        return f"{condition['job']}{_PREVIOUS * (condition['date'] == 'previous')}"
    size, steady = condition["min_bytes"], condition["steady_seconds"]
    return (
        f"{condition['file']}"
        + (f",min_bytes={size}" if size else "")
        + (f",steady={steady}s" if steady != WaitCondition().steady_seconds else "")
        + (",new" if condition["new"] else "")
    )
