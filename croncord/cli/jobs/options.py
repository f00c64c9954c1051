"""The options of `job create` and `job edit`, and their mapping to job fields."""

import argparse
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final

from croncord.cli.output import note
from croncord.cli.parser import at_least_one, duration, entries, moment, option_type, pair, size
from croncord.domain.jobs.container_rules import has_command
from croncord.domain.jobs.field_table import FIELDS, JobField, Kind
from croncord.domain.jobs.field_text import (
    parse_command,
    parse_exit_codes,
    parse_share,
    split_items_note,
    wait_condition,
)
from croncord.domain.jobs.input_fields import dependency
from croncord.domain.model import SCRIPT_BYTES_MAX
from croncord.errors import FieldError, Invalid
from croncord.text.files import decode_text, name_of, read_bytes
from croncord.text.parsing import parse_list, parse_pairs

_NO_LIMIT: Final = "none"
_LIST_READERS: Final[Mapping[Kind, Callable[[str], Any]]] = MappingProxyType(
    {
        Kind.PAIRS: option_type(lambda text: [*parse_pairs(text).items()]),
        Kind.LIST: entries,
        Kind.CODES: option_type(parse_exit_codes),
    }
)
_READERS: Final[Mapping[Kind, Callable[[str], Any]]] = MappingProxyType(
    {
        Kind.TEXT: str,
        Kind.SPAN: duration,
        Kind.SIZE: size,
        Kind.COUNT: int,
        Kind.NUMBER: float,
        Kind.TIME: moment,
        Kind.SHARE: option_type(lambda text: text if text == _NO_LIMIT else parse_share(text)),
    }
)


def add_field_options(parser: argparse.ArgumentParser, *, new: bool) -> None:
    """Add an option for each job field."""
    group = parser.add_argument_group("job options")
    group.add_argument(
        "--script",
        metavar="FILE|-",
        help="script file, or - for standard input" + "; required without --command" * new,
    )
    parser.set_defaults(no_container=False)
    if not new:
        group.add_argument(
            "--no-container",
            action="store_true",
            help="remove the image and all other container settings, so that the script runs on the host",
        )
    for field in FIELDS:
        if field.option:
            replaces = not new and field.typed.kind in {Kind.LIST, Kind.CODES, Kind.OWN}
            replaces &= field.name != "container.command"
            about = field.about + ("; replaces the whole list" if replaces else "")
            group.add_argument(
                field.option, dest=field.name, help=about, **_argparse_options(field)
            )


def _argparse_options(field: JobField) -> dict[str, Any]:
    """Return the `add_argument` keyword arguments for a field."""
    kind, _, least = field.typed
    if field.name == "container.command":
        return {"type": option_type(parse_command), "metavar": field.value}
    if field.name in _ENTRIES or kind is Kind.OWN:
        return {"action": "append", "type": _ENTRIES.get(field.name), "metavar": field.value}
    if kind is Kind.TICK:
        return {"action": argparse.BooleanOptionalAction}
    if kind is Kind.CHOICE:
        choices = [value for value, _ in field.words]
        return {"choices": choices, "metavar": "|".join(choices)}
    if kind in _LIST_READERS:
        split = _items if field.name == "for_each.items" else _LIST_READERS[kind]
        return {"action": "extend", "type": split, "metavar": field.value}
    read = at_least_one if kind is Kind.COUNT and least else _READERS[kind]
    return {"type": read, "metavar": field.value}


def _items(text: str) -> list[str]:
    if remark := split_items_note(text):
        note(f"note: {remark}")
    return parse_list(text)


def fields_of(args: argparse.Namespace) -> dict[str, Any]:
    """Return the fields that the options set, nested as in the API, including the script.

    Raises Invalid if the script cannot be read or options contradict each other.
    """
    fields: dict[str, Any] = {}
    for field in FIELDS:
        value = getattr(args, field.name, None)
        if not field.option or value is None:
            continue
        if field.typed.kind is Kind.PAIRS:
            value = _once(field, value)
        elif field.typed.kind is Kind.SHARE and value == _NO_LIMIT:
            value = None
        elif field.name == "wait_for":
            value = [wait_condition(it) for it in value if it]
        set_field(fields, field.name, value)
    if getattr(args, "container.image") == "":  # probably an unset shell variable
        hint = "To run an existing job on the host, use `croncord job edit NAME --no-container`."
        raise Invalid([FieldError("--image", "is empty")], hint=hint)
    if args.no_container:
        if "container" in fields:
            raise Invalid(
                [FieldError("--no-container", "cannot be combined with container options")]
            )
        fields["container"] = None
    if args.script is not None:
        fields["script"] = read_script(args.script)
    return fields


def _once(field: JobField, pairs: Sequence[tuple[str, str]]) -> dict[str, str]:
    found = dict(pairs)
    if len(found) < len(pairs) and field.name != "environment":  # there the last value wins
        names = [name for name, _ in pairs]
        twice = next(name for name in names if names.count(name) > 1)
        raise Invalid([FieldError(field.name, f"{twice!r} is specified twice")])
    return found


def parameter(text: str) -> dict[str, Any]:
    """Parse `NAME`, `NAME:number`, `NAME:eu|us` or `NAME=DEFAULT`. No default means required."""
    declared, equals, default = text.partition("=")
    name, _, kind = declared.partition(":")
    if "|" in kind:
        found: dict[str, Any] = {"name": name, "kind": "choice", "choices": kind.split("|")}
    else:
        found = {"name": name, "kind": kind or "text"}
    return found | ({"default": default} if equals else {"required": True})


_ENTRIES: Final[Mapping[str, Callable[[str], Any]]] = MappingProxyType(
    {"after": dependency, "environment": pair, "parameters": parameter}
)


def set_field(fields: dict[str, Any], name: str, value: Any) -> None:
    """Set a field whose name may have dots, as in `target.nodes`."""
    *outer, last = name.split(".")
    for part in outer:
        fields = fields.setdefault(part, {})
    fields[last] = value


def replace_code(fields: dict[str, Any], job: Mapping[str, Any]) -> None:
    """Extend a patch so that a new command replaces the job's script, or the reverse. Raises Invalid."""
    if fields.get("container", {}) is None:
        if has_command(job) and "script" not in fields:
            message = "would leave the job with nothing to run; add `--script FILE`"
            raise Invalid([FieldError("--no-container", message)])
    elif has_command(fields):
        fields.setdefault("script", "")
    elif "script" in fields and has_command(job):
        set_field(fields, "container.command", [])


def read_script(source: str) -> str:
    """Read a script from a file, or standard input for `-`, keeping its line endings.

    Raises Invalid if it is unreadable, too large or not text.
    """
    data = read_bytes(source, at_most=2 * SCRIPT_BYTES_MAX)  # enough to detect an oversized script
    return decode_text(data, name_of(source))
