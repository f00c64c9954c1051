"""YAML parsing for job files, following the YAML 1.2 core schema.

PyYAML implements YAML 1.1, where the key `on` is a boolean, `022` is 18 and `22:30` is a base-60
number. Only its parser is therefore used, and every scalar except true, false, null and plain
decimal numbers is a string. Duplicate keys and tags are rejected. Merge keys (`<<`) work as in 1.1.

PyYAML is optional (`pip install 'croncord[yaml]'`). Nodes need it only for git sources.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from croncord.errors import ConfigError
from croncord.jobfiles.lines import Lines, exact_number_at

VALUES_MAX: Final = 1_000_000
"""More than 20,000 jobs need."""

_LONG_CHARACTERS: Final = 256 * 1024
_MERGE_KEY: Final = "<<"
_KEYWORDS: Final = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_INTEGER = re.compile(r"[-+]?(0|[1-9][0-9]*)")
_DECIMAL = re.compile(r"[-+]?(0|[1-9][0-9]*)\.[0-9]+([eE][-+]?[0-9]+)?")
_UNQUOTED = re.compile(r"^[^\"'#]*?[:-]\s+[*@%`]")
_TAGS: Final = {None, "!", *(f"tag:yaml.org,2002:{kind}" for kind in ("str", "seq", "map"))}


class _WithPlus(int):
    """An integer such as `+4930123`, which keeps its sign where it is used as text."""

    def __str__(self) -> str:
        return f"{int(self):+}"


def parse_yaml(text: str) -> list[tuple[Any, Lines]]:
    """Parse the documents of a YAML file. Aliases share their values.

    Raises ValueError with the location of the error, or ConfigError if PyYAML is not installed.
    """
    try:
        import yaml  # noqa: PLC0415  # optional: only who writes YAML needs it
    except ImportError:
        raise ConfigError(
            "reading YAML needs PyYAML, which is not installed",
            hint=f"Run `{sys.prefix}/bin/pip install 'croncord[yaml]'`, or use TOML or JSON.",
        ) from None
    if len(text) > _LONG_CHARACTERS and yaml.__with_libyaml__:
        with suppress(yaml.YAMLError):  # LibYAML is much faster, but its errors say less
            return _Builder(yaml, yaml.parse(text, Loader=yaml.CBaseLoader)).documents()
    try:
        return _Builder(yaml, yaml.parse(text, Loader=yaml.BaseLoader)).documents()
    except yaml.MarkedYAMLError as error:
        raise ValueError(_format_error(error, text)) from None
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise ValueError(f"line {line}: {str(error).splitlines()[0]}") from None


def _format_error(error: Any, text: str) -> str:
    """Format a parse error with its line number and a hint for common mistakes."""
    mark = error.problem_mark or error.context_mark
    lines = text.splitlines()
    line = lines[mark.line] if mark.line < len(lines) else ""
    if _UNQUOTED.search(line):
        return f'line {mark.line + 1}: put the value in quotes, as in schedule: "*/5 * * * *"'
    if line.lstrip(" ").startswith("\t"):
        return f"line {mark.line + 1}: indent with spaces, not tabs"
    return f"line {mark.line + 1}: {error.problem or error.context}"


class _Collection(NamedTuple):
    value: Any
    lines: Lines
    size: int


class _Builder:
    """Builds values from parser events and counts them. PyYAML's nodes take far more memory."""

    def __init__(self, yaml: Any, events: Iterator[Any]) -> None:
        self._yaml = yaml
        self._events = events
        self._size = 0
        self._anchors: dict[str, Any] = {}
        """The event of a scalar or of an unfinished collection, or else a `_Collection`."""

    def documents(self) -> list[tuple[Any, Lines]]:
        documents = []
        for event in self._events:
            if isinstance(event, self._yaml.DocumentStartEvent):
                self._anchors = {}
                documents.append(self._value(self._next()))
        return documents

    def _next(self) -> Any:
        """Return the next event, or what an alias refers to; None at the end of a collection."""
        event = next(self._events)
        if isinstance(event, self._yaml.CollectionEndEvent):
            return None
        if isinstance(event, self._yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise self._error(event, f"found undefined alias {event.anchor!r}")
            if isinstance(self._anchors[event.anchor], self._yaml.CollectionStartEvent):
                raise RecursionError
            return self._anchors[event.anchor]
        if event.anchor and self._anchors.setdefault(event.anchor, event) is not event:
            raise self._error(event, f"duplicate anchor {event.anchor!r}")
        return event

    def _error(self, event: Any, problem: str) -> Any:
        return self._yaml.MarkedYAMLError(problem=problem, problem_mark=event.start_mark)

    def _count(self, values: int) -> None:
        self._size += values
        if self._size > VALUES_MAX:
            raise ValueError(
                f"the file has more than {VALUES_MAX:,} values after expanding aliases"
            )

    def _value(self, event: Any) -> tuple[Any, Lines]:
        if isinstance(event, _Collection):
            self._count(event.size)
            return event.value, event.lines
        size_before = self._size
        lines = Lines(event.start_mark.line + 1)
        self._count(1)
        if event.tag not in _TAGS:
            raise ValueError(f"line {lines.line}: tags such as {event.tag!r} are not supported")
        if isinstance(event, self._yaml.ScalarEvent):
            return event.value if event.style else _plain(event.value, lines.line), lines
        is_mapping = isinstance(event, self._yaml.MappingStartEvent)
        value = self._mapping(lines) if is_mapping else self._sequence(lines)
        if event.anchor:
            self._anchors[event.anchor] = _Collection(value, lines, self._size - size_before)
        return value, lines

    def _sequence(self, lines: Lines) -> list[Any]:
        made = []
        while event := self._next():
            value, inner = self._value(event)
            made.append(value)
            lines.add_item(inner)
        return made

    def _mapping(self, lines: Lines) -> dict[str, Any]:
        made: dict[str, Any] = {}
        has_merge_key = False
        while key := self._next():
            line = key.lines.line if isinstance(key, _Collection) else key.start_mark.line + 1
            if not isinstance(key, self._yaml.ScalarEvent):
                raise ValueError(f"line {line}: a key must be a string")  # noqa: TRY004
            if key.value in made:
                raise ValueError(f"line {line}: duplicate key {key.value!r}")
            made[sys.intern(key.value)], inner = self._value(self._next())
            lines.add_key(key.value, Lines(line, inner.keys, inner.items))
            has_merge_key |= key.value == _MERGE_KEY and not key.style
        if has_merge_key:
            _merge(made, lines)
        return made


def _merge(mapping: dict[str, Any], lines: Lines) -> None:
    """Replace the merge key. The mapping's own keys take precedence, then earlier mappings."""
    value = mapping.pop(_MERGE_KEY)
    merged = lines.keys.pop(_MERGE_KEY)
    bases = zip(value, merged.items, strict=True) if isinstance(value, list) else [(value, merged)]
    for base, base_lines in bases:
        if not isinstance(base, dict):
            message = "the value of << must be a mapping or a list of mappings, as in <<: *base"
            raise ValueError(f"line {merged.line}: {message}")  # noqa: TRY004
        for name, it in base.items():
            mapping.setdefault(name, it)
            lines.add_key(name, base_lines.keys[name])


def _plain(text: str, line: int) -> Any:
    """Convert an unquoted scalar."""
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if _INTEGER.fullmatch(text) and len(text) < 20:
        return _WithPlus(text) if text[0] == "+" else int(text)
    return exact_number_at(text, line) if _DECIMAL.fullmatch(text) else text
