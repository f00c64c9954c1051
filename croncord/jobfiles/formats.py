"""Format detection for imported text, and parsing of TOML, JSON and YAML job files."""

import json
import posixpath
import re
import tomllib
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

from croncord.errors import ConfigError
from croncord.jobfiles.lines import Lines, json_lines, toml_lines
from croncord.jobfiles.yaml_reader import parse_yaml
from croncord.text.parsing import exact_number

TextKind = Literal["crontab", "system-crontab", "cronicle", "dkron", "systemd", "toml", "json"]

CODE_FIELDS = frozenset({"script", "script_file", "container"})
"""Every job has at least one of these fields."""
FORMATS: Final = {".toml": "TOML", ".json": "JSON", ".yaml": "YAML", ".yml": "YAML"}

_YAML: Final = re.compile(
    r"(?:---[^\S\n]*+\n)?\s*+(?:#.*+\n\s*+|(?!))*+(?:jobs:\s*\n|-?\s*+name:\s)"
)
_TOML: Final = re.compile(
    r"^[^\S\n]*+(?:\[\[jobs\]\]|\[container\]|(?:script(?:_file)?|container\.image)\s*=\s*['\"])",
    re.MULTILINE,
)
_CRONICLE: Final = re.compile(r"^global/schedule", re.MULTILINE)
_SYSTEMD: Final = re.compile(r"^[^\S\n]*+\[(?:Timer|Service)\][^\S\n]*+$", re.MULTILINE)
_TIMES: Final = r"(?:@[a-z]+|(?:[\d*][^\s=]*[ \t]+){3}[\w*][^\s=]*[ \t]+[\w*][^\s=]*)"
_AS_ROOT: Final = re.compile(rf"^[ \t]*{_TIMES}[ \t]+root[ \t]+\S", re.MULTILINE)


def kind_of(text: str) -> TextKind:
    """Detect the format of `text`. Raises ConfigError for YAML, which nodes do not parse."""
    if _SYSTEMD.search(text) and not _TOML.search(text) and not _YAML.match(text):
        return "systemd"
    if text.lstrip()[:1] in {"{", "["} and not _TOML.search(text):
        return _kind_of_json(text)
    if _CRONICLE.search(text):
        return "cronicle"
    if _TOML.search(text):
        return "toml"
    if _YAML.match(text):
        raise ConfigError(
            "YAML job files are supported only by the CLI",
            hint="Run `croncord job apply -f FILE`, or convert the file to TOML or JSON.",
        )
    return "system-crontab" if _AS_ROOT.search(text) else "crontab"


def _kind_of_json(text: str) -> TextKind:
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return "json"  # the parser reports the error later
    rows = value.get("rows", [value]) if isinstance(value, dict) else value
    first = next((row for row in rows if isinstance(row, dict)), {}) if type(rows) is list else {}
    if "plugin" in first or "timing" in first:
        return "cronicle"
    return "dkron" if "executor" in first or "executor_config" in first else "json"


def format_of(file: str) -> str:
    """Return TOML, JSON or YAML by the suffix of a file name; empty for any other suffix."""
    return FORMATS.get(posixpath.splitext(file)[1].lower(), "")


def parse(text: str, kind: str) -> Any:
    """Parse TOML, JSON or YAML. Raises ValueError with the location of the error."""
    return _joined([value for value, _ in parse_documents(text, kind)])


def parse_documents(text: str, kind: str) -> list[tuple[Any, Lines]]:
    """Like `parse`, but return each document with its line numbers. Only YAML has several."""
    return [(_without_extras(value), lines) for value, lines in _documents(text, kind)]


def _without_extras(value: Any) -> Any:
    """Remove `$schema`, which is for editors, and next to `jobs` the `x-` keys for YAML anchors."""
    if not isinstance(value, dict):
        return value
    ignored = ["$schema"]
    if "jobs" in value:
        ignored += [key for key in value if key.startswith("x-")]
    for key in ignored:
        value.pop(key, None)
    return value


def _documents(text: str, kind: str) -> list[tuple[Any, Lines]]:
    try:
        if kind == "YAML":
            return parse_yaml(text)
        if kind == "TOML":
            lines = toml_lines(text)
            return [(tomllib.loads(text, parse_float=exact_number), lines)]
        lines = json_lines(text)
        value = json.loads(text, object_pairs_hook=_reject_duplicate_keys, parse_float=exact_number)
    except RecursionError:
        raise ValueError("the data is nested too deeply") from None
    except OverflowError:
        raise ValueError("an escape sequence refers to an invalid Unicode character") from None
    return [(value, lines)]


def _joined(documents: Sequence[Any]) -> Any:
    """Return the only YAML document, or the jobs of all. Empty documents do not count."""
    filled = {number: it for number, it in enumerate(documents, start=1) if it is not None}
    if len(filled) < 2:
        return next(iter(filled.values()), None)
    try:
        return [job for number, it in filled.items() for job in jobs_in(it, f"document {number}")]
    except ConfigError as error:
        raise ValueError(error.message) from None


def jobs_in(value: Any, name: str) -> Sequence[Mapping[str, Any]]:
    """Return the jobs in a parsed file, which may define one or many. Raises ConfigError."""
    is_one = isinstance(value, dict) and _is_one_job(value)
    jobs = [value] if is_one else value
    if isinstance(jobs, dict) and "jobs" in jobs:
        if others := [other for other in jobs if other != "jobs"]:
            raise ConfigError(
                f"{name}: unknown top-level key {others[0]!r} next to `jobs`",
                hint="Remove the key, or move it into the job that it applies to. A key that only holds a YAML anchor must start with `x-`.",
            )
        jobs = jobs["jobs"]
    if not isinstance(jobs, list) or not all(isinstance(job, dict) for job in jobs):
        raise ConfigError(
            f"{name} defines no jobs",
            hint="Add `[[jobs]]` tables or a list named `jobs`. Run `croncord job export` to see the format.",
        )
    return jobs


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Reject duplicate keys, as for TOML and YAML; otherwise the last one would win."""
    fields = dict(pairs)
    if len(fields) < len(pairs):
        twice = next(name for name, n in Counter(name for name, _ in pairs).items() if n > 1)
        place = f" in {fields['name']!r}" if "name" in fields else ""
        raise ValueError(f"duplicate key {twice!r}{place}")
    return fields


def _is_one_job(fields: dict[str, Any]) -> bool:
    has_code = not CODE_FIELDS.isdisjoint(fields)
    return "name" in fields or (has_code and "jobs" not in fields)
