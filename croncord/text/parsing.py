"""Parsing of durations, sizes, lists and key-value pairs in options, settings, files and forms.

The parsers raise ValueError with a message that quotes the input and shows the accepted format.
"""

import json
import math
import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from typing import Final

BOM: Final = "\ufeff"
_SECONDS: Final = {"w": 604800, "d": 86400, "h": 3600, "m": 60, "s": 1}
_UNIT: Final = re.compile(
    r"w(?:eeks?)?|d(?:ays?)?|h(?:rs?|ours?)?|m(?:ins?|inutes?)?|s(?:ecs?|econds?)?"
)
_NUMBER: Final = re.compile(r"([0-9]+)")
_SIZE: Final = re.compile(r"([0-9]{1,20})(?: ?b|(\.[0-9]{1,9})? ?([kmgt])(i?b?))?")
_ENTRY: Final = re.compile(r'(?:"(?:[^"\\]|\\.?)*(?:"|\Z)|[^",\n])+', re.DOTALL)
_PAIR: Final = re.compile(r'("(?:[^"\\]|\\.)*"|[^="]+)=(.*)', re.DOTALL)
_QUOTED: Final = re.compile(r'"(?:[^"\\]|\\.)*"', re.DOTALL)
_DASHES: Final = dict.fromkeys(map(ord, "\u2010\u2011\u2012\u2013\u2014\u2015\u2212"), "-")
_INVISIBLE: Final = dict.fromkeys(map(ord, "\u00ad\u200b\u200e\u200f\u2060\ufeff"))


def normalize_duration(text: str) -> str:
    """Normalize a duration: `1 hour 30 min` becomes `1h30m`, and `90` becomes `90s`."""
    words = _NUMBER.sub(r" \1 ", text.lower()).split()
    if len(words) == 1:
        words.append("s")
    counts = words[::2]
    units = words[1::2]
    order = ["wdhms".find(unit[0]) for unit in units if _UNIT.fullmatch(unit)]
    if (
        not units
        or not len(counts) == len(order) == len(set(order))
        or order != sorted(order)
        or not all(_NUMBER.fullmatch(count) and len(count) <= 12 for count in counts)
    ):
        raise ValueError(f"{text[:64]!r} is not a valid duration (examples: 90s, 5 min, 1h30m)")
    return "".join(f"{int(count)}{unit[0]}" for count, unit in zip(counts, units, strict=True))


def parse_seconds(text: str) -> int:
    """Parse a duration such as `90`, `5 min`, `1h30m` or `2 days` into seconds."""
    words = _NUMBER.split(normalize_duration(text))[1:]
    return sum(
        int(count) * _SECONDS[unit] for count, unit in zip(words[::2], words[1::2], strict=True)
    )


def parse_bytes(text: str) -> int:
    """Parse a size. As in GNU tools, `1K` and `1KiB` are 1,024 bytes, and `1kB` is 1,000."""
    match = _SIZE.fullmatch(text.strip().lower().replace("_", ""))
    if not match:
        raise ValueError(f"{text[:64]!r} is not a valid size (examples: 4096, 512M, 2G, 1.5GiB)")
    whole, fraction, prefix, suffix = match.groups("")
    if not prefix:
        return int(whole)
    base = 1000 if suffix == "b" else 1024
    return int(Decimal(whole + fraction) * base ** ("kmgt".index(prefix) + 1))


def size_text(size: int) -> str:
    """Format a size exactly, in the syntax of `parse_bytes`: `512 MiB`, `2 GB` or `1500 B`."""
    for power in range(4, 0, -1):
        for base, suffix in ((1024, "iB"), (1000, "B")):
            if size and not size % base**power:
                return f"{size // base**power} {'KMGT'[power - 1]}{suffix}"
    return f"{size} B"


def exact_number(text: str) -> Decimal | float:
    """Parse a float of a TOML, JSON or YAML document, keeping digits such as the 0 of `3.10`."""
    number = float(text)
    if not math.isfinite(number):
        raise ValueError(f"the number {text[:64]} is out of range")
    # As a Decimal, `1e-999999999` would expand to a billion digits.
    return number if "e" in text.lower() else Decimal(text)


def parse_list(text: str) -> list[str]:
    """Split a list at commas and newlines. An entry that contains a comma must be quoted."""
    return [bare(entry) for entry in _entries(text.removeprefix(BOM))]


def text_lines(text: str) -> list[str]:
    """Return the lines that are not blank, each as it is."""
    return [line for line in re.split(r"[\r\n]", text.removeprefix(BOM)) if line.strip()]


def trim_single_line(text: str) -> str:
    """Remove the line breaks and blank lines around a one-line value. Several lines stay as they are."""
    lines = text_lines(text)
    return lines[0] if len(lines) == 1 else text


def has_comma_of_prose(text: str) -> bool:
    """Whether `parse_list` splits at a comma that a space follows, as in `Smith, John`."""
    return bool(re.search(r", +[^\s,]", _ENTRY.sub(lambda it: re.sub(r"\S", "x", it[0]), text)))


def quoted(text: str, special: str) -> str:
    """Quote the text if it contains a `special` character or would not parse back unchanged."""
    plain = (
        not any(c in text for c in f'"\n\r{BOM}{special}') and bare(text) == text == text.strip()
    )
    return text if plain else json.dumps(text, ensure_ascii=False)


def parse_pair(text: str) -> tuple[str, str]:
    """Split `KEY=VALUE`. If a space precedes `=`, leading spaces of the value are stripped."""
    name, equals, value = text.partition("=")
    if not equals or not name.strip():
        raise ValueError(f"{text[:64]!r} is not in KEY=VALUE format")
    return name.strip(), value.lstrip() if name[-1:].isspace() else value


def parse_pairs(text: str) -> dict[str, str]:
    """Parse labels such as `disk=ssd, zone=eu`, separated by commas, newlines or spaces.

    Ambiguous keys and values must be quoted. A single pair may contain unquoted commas.
    """
    found: dict[str, str] = {}
    for pair in _split_pairs(text):
        match = _PAIR.fullmatch(pair)
        # An unclosed quote is an ordinary character.
        key, equals, value = (match[1], "=", match[2]) if match else pair.partition("=")
        name = bare(key.strip())
        if not equals or not name:
            raise ValueError(f"{pair[:64]!r} is not in KEY=VALUE format")
        if name in found:
            raise ValueError(f"{name[:64]!r} is specified twice")
        found[name] = bare(value.strip())
    return found


def _split_pairs(text: str) -> list[str]:
    """Return the text of each pair. `a=1, b=2` has two, but `a=1, 2` is one."""
    if text.count("=") == 1:
        return _split_at_spaces(text)
    return [pair for entry in _entries(text) for pair in _split_at_spaces(entry)]


def _split_at_spaces(entry: str) -> list[str]:
    """Split `a=1 b=2`, but not `a=x y` or an entry with double quotes."""
    words = entry.split()
    are_pairs = '"' not in entry and all("=" in word.strip("=") for word in words)
    return words if are_pairs else [entry]


def pairs_text(pairs: Mapping[str, str]) -> str:
    """Format labels in the syntax of `parse_pairs`."""
    return ", ".join(f"{quoted(k, ',=')}={quoted(v, ',=')}" for k, v in pairs.items())


def bare(text: str) -> str:
    """Unquote a value, with JSON escapes inside double quotes. Return other text unchanged."""
    inner = text.strip()
    if len(inner) > 1 and inner[0] == inner[-1] == "'" and "'" not in inner[1:-1]:
        return inner[1:-1]
    if not _QUOTED.fullmatch(inner):
        return text
    try:
        return str(json.loads(inner))
    except ValueError:
        return text


def normalize_pasted_text(text: str) -> str:
    """Normalize pasted text to ASCII spaces, hyphens and asterisks."""
    return unicodedata.normalize("NFKC", text.translate(_INVISIBLE)).translate(_DASHES)


def _entries(text: str) -> Iterator[str]:
    """Split at commas and newlines outside quotes."""
    return filter(None, (entry.strip() for entry in _ENTRY.findall(text)))


def close_matches(word: str, known: Iterable[str], n: int = 3, cutoff: float = 0.6) -> list[str]:
    """Return the known words that a misspelled one may stand for."""
    from difflib import get_close_matches  # noqa: PLC0415 - a worker rarely needs it

    return get_close_matches(word, known, n, cutoff)


def similarity(one: str, other: str) -> float:
    from difflib import SequenceMatcher  # noqa: PLC0415 - as above

    return SequenceMatcher(None, one, other).ratio()
