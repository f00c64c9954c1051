"""Text forms of job fields that the CLI, the job form and job files share."""

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from croncord.domain.model import WaitCondition
from croncord.text.parsing import has_comma_of_prose, normalize_pasted_text, parse_list

_CODES: Final = re.compile(r"([0-9]{1,3})(?:-([0-9]{1,3}))?")
_SHARE: Final = re.compile(r"([0-9]{1,9}) ?(%?)")
_FILE_OPTION: Final = re.compile(r"new|([a-z_-]+) ?= ?([^/]*)")
_PREVIOUS: Final = ":previous"
_COMMAND_CHARACTERS_MAX: Final = 16_384
_QUOTED: Final = r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\""""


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


def split_items_note(text: str) -> str:
    """Return a note if a typed list of items may be split where its author did not intend it."""
    line = next(filter(has_comma_of_prose, text.splitlines()), "").strip()
    if not line:
        return ""
    return (
        f"{line[:64]!r} is read as {len(parse_list(line))} items, because commas separate items. "
        'Put an item that contains a comma in double quotes, as in "Smith, John".'
    )


def parse_command(text: str) -> list[str]:
    """Split a command line with shell quoting, or parse a JSON array. Raises ValueError."""
    text = text.strip()
    if text.startswith("["):
        try:
            return msgspec.json.decode(text, type=list[str])
        except msgspec.DecodeError:
            raise ValueError('is not a JSON array of strings, such as ["report", "-v"]') from None
    if len(text) > _COMMAND_CHARACTERS_MAX:
        raise ValueError(f"is longer than {_COMMAND_CHARACTERS_MAX} characters; use a script")
    try:
        shlex.split(text)
    except ValueError:
        raise ValueError("has an unclosed quote or ends with a backslash") from None
    if operator := re.search(r"[|&;<>`\n]+|\$\(", re.sub(_QUOTED, "_", text, flags=re.DOTALL)):
        raise ValueError(
            f"contains {operator[0][:8]!r}, but no shell runs it; use a script, or quote the argument"
        )
    # shlex would keep a line continuation as an argument.
    return shlex.split(
        re.sub(_QUOTED, lambda it: it[0].removeprefix("\\\n"), text, flags=re.DOTALL)
    )


def command_text(command: Sequence[str]) -> str:
    """Format a command on one line, in the syntax of `parse_command`."""
    line = shlex.join(command)
    is_plain = line.isprintable() and len(line) <= _COMMAND_CHARACTERS_MAX
    return line if is_plain else msgspec.json.encode(command).decode()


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
    size = condition["min_bytes"]
    steady = condition["steady_seconds"]
    return (
        f"{condition['file']}"
        + (f",min_bytes={size}" if size else "")
        + (f",steady={steady}s" if steady != WaitCondition().steady_seconds else "")
        + (",new" if condition["new"] else "")
    )


def dependency(text: str) -> dict[str, str]:
    """Parse `JOB` or `JOB:CONDITION`."""
    name, colon, condition = text.rpartition(":")
    if not colon or condition not in ("success", "failure", "always"):
        return {"job": text}
    return {"job": name, "on": condition}
