"""YAML parsing for job files, following the YAML 1.2 core schema.

PyYAML implements YAML 1.1, where the key `on` is a boolean, `022` is 18 and `22:30` is a base-60
number. Only its parser is therefore used, and every scalar except true, false, null and plain
decimal numbers is a string. Duplicate keys and tags are rejected.

PyYAML is optional (`pip install 'croncord[yaml]'`). Nodes need it only for git sources.
"""

import re
import sys
from typing import Any, Final

from croncord.errors import ConfigError
from croncord.jobfiles.lines import Lines, exact_number_at

VALUES_MAX: Final = 1_000_000
"""More than 20,000 jobs need."""

_KEYWORDS: Final = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_INTEGER = re.compile(r"[-+]?(0|[1-9][0-9]*)")
_DECIMAL = re.compile(r"[-+]?(0|[1-9][0-9]*)\.[0-9]+([eE][-+]?[0-9]+)?")
_UNQUOTED = re.compile(r"^[^\"'#]*?[:-]\s+[*@%`]")
_TAGS: Final = {f"tag:yaml.org,2002:{kind}" for kind in ("str", "seq", "map")}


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
    try:
        roots = list(yaml.compose_all(text, Loader=yaml.BaseLoader))
        if sum(_size(root, {}) for root in roots) > VALUES_MAX:
            raise ValueError(
                f"the file has more than {VALUES_MAX:,} values after expanding aliases"
            )
        return [_value(root, {}) for root in roots]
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


def _size(node: Any, known: dict[int, int]) -> int:
    """Count a node's values without building them, since aliases can multiply them."""
    if id(node) not in known:
        inner = [v for _, v in node.value] if node.id == "mapping" else node.value
        known[id(node)] = 1 + (0 if node.id == "scalar" else sum(_size(i, known) for i in inner))
    return known[id(node)]


def _value(node: Any, known: dict[int, tuple[Any, Lines]]) -> tuple[Any, Lines]:
    if id(node) in known:
        return known[id(node)]
    lines = Lines(node.start_mark.line + 1)
    if node.tag not in _TAGS:
        raise ValueError(f"line {lines.line}: tags such as {node.tag!r} are not supported")
    value: Any
    if node.id == "sequence":
        items = [_value(item, known) for item in node.value]
        value, lines.items = [it for it, _ in items], [it for _, it in items]
    elif node.id == "mapping":
        value = _mapping(node, lines, known)
    else:
        value = node.value if node.style else _plain(node.value, lines.line)
    known[id(node)] = value, lines
    return value, lines


def _mapping(node: Any, lines: Lines, known: dict[int, tuple[Any, Lines]]) -> dict[str, Any]:
    made: dict[str, Any] = {}
    for key, value in node.value:
        line = key.start_mark.line + 1
        if key.id != "scalar":
            raise ValueError(f"line {line}: a key must be a string")
        if key.value in made:
            raise ValueError(f"line {line}: duplicate key {key.value!r}")
        made[key.value], inner = _value(value, known)
        lines.keys[key.value] = Lines(line, inner.keys, inner.items)
    return made


def _plain(text: str, line: int) -> Any:
    """Convert an unquoted scalar."""
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if _INTEGER.fullmatch(text) and len(text) < 20:
        return _WithPlus(text) if text[0] == "+" else int(text)
    return exact_number_at(text, line) if _DECIMAL.fullmatch(text) else text
