# Replicated state: CONTRIBUTING.md says how to change it.
"""Run inputs formatted for an approver: one quoted line each, which no value can spoof."""

import re
from collections.abc import Iterable, Mapping
from datetime import date
from typing import Final

# Fixed ranges, because `str.isprintable` differs between Python versions: control characters, spaces
# other than the plain one, line separators, and characters that are invisible or reorder text.
_ESCAPED: Final = re.compile(
    r'["\\\x00-\x1f\x7f-\xa0\xad\u034f\u061c\u115f\u1160\u1680\u180e\u2000-\u200f\u2028-\u202f'
    r"\u205f-\u206f\u3000\u3164\ud800-\udfff\ufeff\uffa0\ufff9-\ufffb\U000e0000-\U000e0fff]"
)


def quoted(value: str, limit: int | None = None) -> str:
    """Return a value in double quotes on one line, truncated to `limit` characters."""
    text = _ESCAPED.sub(_escape, value[:limit])
    if limit is None or len(value) <= limit:
        return f'"{text}"'
    return f'"{text}"… (shortened from {len(value)} characters)'


def _escape(found: re.Match[str]) -> str:
    return '\\"' if found[0] == '"' else found[0].encode("unicode_escape").decode()


def input_lines(
    values: Mapping[str, str],
    secrets: Iterable[str],
    files: Mapping[str, str],
    limit: int | None = None,
) -> list[str]:
    """Return one line per input file, secret parameter and value; see `quoted` for `limit`."""
    return [
        *(f"{name}: file {quoted(file, limit)}" for name, file in files.items()),
        *(f"{name}: secret" for name in secrets),
        *(f"{name}={quoted(value, limit)}" for name, value in values.items()),
    ]


def option_lines(business_date: date | str | None, *, is_released: bool) -> list[str]:
    """Describe the requester's choices other than inputs."""
    return [
        *([f"Its business date is {business_date}."] if business_date else ()),
        *(["It does not wait for the job's wait_for conditions."] if is_released else ()),
    ]
