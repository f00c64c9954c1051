"""Values in unit files, as systemd.syntax(7) and systemd.time(7) define them.

Each function raises ValueError with the reason.
"""

import math
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Final

_QUOTED: Final = r""""(?:[^"\\]|\\.|(?!))*+"|'(?:[^'\\]|\\.|(?!))*+'"""
_WORD: Final = re.compile(rf"""(?:[^ \t"'\\]|\\.|{_QUOTED}|(?!))++|(?P<unclosed>[^ \t])""")
_PIECE: Final = re.compile(rf"""{_QUOTED}|(?:[^"'\\]|\\.|(?!))++""")
_ESCAPE: Final = re.compile(
    rb"\\(x[0-9a-fA-F]{2}|[0-3][0-7]{2}|u[0-9a-fA-F]{4}|U00[0-9a-fA-F]{6}|.)"
)
_CHARACTERS: Final = dict(zip(b"abfnrtvs\\\"'", b"\a\b\f\n\r\t\v \\\"'", strict=True))
_SPAN: Final = re.compile(r"([0-9]{1,20}+(?:\.[0-9]++|(?!))?+|\.[0-9]++) *+([^\W\d]*+) *+")
_SECONDS: Final = {
    **dict.fromkeys(("usec", "us", "\u00b5s", "\u03bcs"), Decimal("0.000001")),
    **dict.fromkeys(("msec", "ms"), Decimal("0.001")),
    **dict.fromkeys(("seconds", "second", "sec", "s", ""), Decimal(1)),
    **dict.fromkeys(("minutes", "minute", "min", "m"), Decimal(60)),
    **dict.fromkeys(("hours", "hour", "hr", "h"), Decimal(3600)),
    **dict.fromkeys(("days", "day", "d"), Decimal(86400)),
    **dict.fromkeys(("weeks", "week", "w"), Decimal(7 * 86400)),
    **dict.fromkeys(("months", "month", "M"), Decimal(2_629_800)),
    **dict.fromkeys(("years", "year", "y"), Decimal(31_557_600)),
}
NO: Final = frozenset({"0", "no", "n", "false", "f", "off"})
_YES: Final = frozenset({"1", "yes", "y", "true", "t", "on"})


def quoted_words(text: str) -> Iterator[str]:
    """Split at whitespace outside quotes. The words keep their quotes and escapes."""
    for match in _WORD.finditer(text):
        if match["unclosed"]:
            raise ValueError(f"has an unmatched {match[0]}")
        yield match[0]


def unquote(word: str) -> str:
    """Remove quotes and resolve C escapes, also in single quotes. Unknown escapes stay."""
    pieces = (it[1:-1] if it[0] in "\"'" else it for it in _PIECE.findall(word))
    try:
        return b"".join(_ESCAPE.sub(_escaped, it.encode()) for it in pieces).decode()
    except ValueError:
        raise ValueError("has an escape sequence that is not valid UTF-8") from None


def _escaped(match: re.Match[bytes]) -> bytes:
    code = match[1]
    if len(code) == 1:
        number = _CHARACTERS.get(code[0], 0)
    else:
        number = int(code, 8) if code.isdigit() else int(code[1:], 16)
    if not number:
        return match[0]
    return chr(number).encode() if code[0] in b"uU" else bytes([number])


def seconds(text: str) -> int:
    """Return a time span such as `1h 30min`, rounded up to whole seconds."""
    parts = _SPAN.findall(text)
    if _SPAN.sub("", text) or any(unit not in _SECONDS for _, unit in parts):
        raise ValueError("must be a time span such as 90s or 1h 30min")
    return math.ceil(sum(Decimal(number) * _SECONDS[unit] for number, unit in parts))


def boolean(text: str) -> bool:
    if text.lower() not in NO | _YES:
        raise ValueError("must be yes or no")
    return text.lower() in _YES


def integer(text: str) -> int:
    if not re.fullmatch(r"[-+]?[0-9]{1,20}", text):
        raise ValueError("must be a whole number")
    return int(text)


def size(text: str) -> int:
    """Return a size such as `512M` in bytes."""
    match = re.fullmatch(r"([0-9]{1,20}(?:\.[0-9]+)?) ?([BKMGT]?)", text)
    if not match:
        raise ValueError("must be a size such as 512M")
    return int(Decimal(match[1]) * 1024 ** "BKMGT".index(match[2]))
