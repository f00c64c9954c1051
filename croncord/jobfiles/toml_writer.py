"""A TOML writer for job definitions.

It supports only the types that jobs use. tomli-w is not used because users edit the result, and it
doubles each backslash in a script.
"""

import re
from collections.abc import Mapping
from typing import Any

_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")
_ESCAPES = {'"': '\\"', "\\": "\\\\", "\b": "\\b", "\t": "\\t", "\n": "\\n", "\f": "\\f"}
_ESCAPES["\r"] = "\\r"


def document(jobs: list[dict[str, Any]]) -> str:
    """Return a document with one `[[jobs]]` table for each job."""
    return "\n".join("[[jobs]]\n" + table(job) for job in jobs)


def table(fields: Mapping[str, Any]) -> str:
    """Serialize one table, omitting empty tables and None, which TOML cannot represent.

    Inner tables use dotted keys: a header would capture the fields that users add below it.
    """
    pairs: list[tuple[str, Any]] = []
    for name, value in fields.items():
        if isinstance(value, Mapping):
            pairs += [(f"{_key(name)}.{_key(key)}", inner) for key, inner in value.items()]
        else:
            pairs.append((_key(name), value))
    return "".join(f"{key} = {_value(value)}\n" for key, value in pairs if value is not None)


def _key(name: str) -> str:
    return name if _BARE_KEY.fullmatch(name) else _quoted(name)


def _value(value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int | float):
        return repr(value)
    if isinstance(value, list | tuple):
        return "[" + ", ".join(_value(v) for v in value) + "]"
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_key(k)} = {_value(v)}" for k, v in value.items()) + "}"
    return _lines(value) if "\n" in value else _quoted(value)


def _quoted(text: str) -> str:
    return '"' + "".join(_escaped(c) for c in text) + '"'


def _lines(text: str) -> str:
    """Return a multi-line string: literal if TOML allows it, otherwise with escapes."""
    plain = all(c in "\t\n" or (c >= " " and c != "\x7f") for c in text)
    if plain and "'''" not in text and not text.endswith("'"):
        return f"'''\n{text}'''"
    return '"""\n' + "".join(c if c == "\n" else _escaped(c) for c in text) + '"""'


def _escaped(c: str) -> str:
    if c in _ESCAPES:
        return _ESCAPES[c]
    return c if c >= " " and c != "\x7f" else f"\\u{ord(c):04x}"
