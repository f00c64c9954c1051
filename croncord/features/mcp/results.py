"""Tool results that fit a model's context: selected fields, within a size limit."""

import re
from itertools import islice
from typing import Any, Final, NamedTuple

import msgspec

from croncord.clock.pacing import checkpoint
from croncord.errors import TooLarge
from croncord.operations import Json

RESULT_BYTES_MAX: Final = 64 * 1024
_LIMITS: Final = ((4000, 100), (1000, 20), (200, 5))
"""Characters per string and entries per collection, tried in order until a result fits."""
_DEPTH_MAX: Final = 10
_NOTE: Final = re.compile(r'… \(\d+ more(?: characters)?\)"|"…":"\d+ more"')
"""The notes of `_shortened`, in JSON text."""


class Page(NamedTuple):
    """Text or rows that a cursor or offset continues. Shortening them would leave a gap."""

    content: str | list[Json]


class Whole(NamedTuple):
    """A value that the model may send back. It is shortened only if the result cannot hold it."""

    content: Json


def is_shortened(value: object) -> bool:
    """Whether a value has a note in place of a part that a result omitted."""
    return _NOTE.search(msgspec.json.encode(value).decode()) is not None


def pick(view: object, names: str) -> Json:
    """Return the space-separated fields of a view, except the empty ones."""
    values = ((name, getattr(view, name)) for name in names.split())
    return {name: value for name, value in values if value not in (None, "", [], {})}


async def bounded(result: Json) -> Json:
    """Shorten long values, with a note in place of the rest. Raises TooLarge."""
    whole = {name: it.content for name, it in result.items() if isinstance(it, Whole)}
    for characters, entries in _LIMITS:
        short = {
            name: _shortened(it, characters, entries, 0)
            for name, it in (result | whole).items()
            if it is not None
        }
        for candidate in (short | whole, short):
            if len(msgspec.json.encode(candidate)) <= RESULT_BYTES_MAX:
                return candidate
        await checkpoint()
    raise TooLarge(
        f"the result exceeds {RESULT_BYTES_MAX} bytes", hint="Ask for less, with a lower `limit`."
    )


def _shortened(value: Any, characters: int, entries: int, depth: int) -> Any:
    def inner(it: Any) -> Any:
        return _shortened(it, characters, entries, depth + 1) if depth < _DEPTH_MAX else "…"

    def fields(row: Json) -> Json:
        return {name: inner(it) for name, it in row.items()}

    match value:
        case Page(content):
            return content if isinstance(content, str) else [fields(row) for row in content]
        case msgspec.Struct():
            return fields(pick(value, " ".join(value.__struct_fields__)))
        case str() if len(value) > characters:
            return f"{value[:characters]}… ({len(value) - characters} more characters)"
        case list() | tuple():
            rest = [f"… ({len(value) - entries} more)"] if len(value) > entries else []
            return [*map(inner, value[:entries]), *rest]
        case dict():
            kept = fields(dict(islice(value.items(), _LIMITS[0][1])))
            return kept | (
                {"…": f"{len(value) - len(kept)} more"} if len(value) > len(kept) else {}
            )
    return value
