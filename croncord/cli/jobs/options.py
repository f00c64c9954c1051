"""The options of `job create` and `job edit`, and their mapping to job fields."""

import argparse
import contextlib
import os
import shlex
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final

import msgspec

from croncord.cli.format import printable
from croncord.cli.output import note
from croncord.cli.parser import (
    COMMON_OPTIONS,
    at_least_one,
    duration,
    entries,
    moment,
    option_type,
    pair,
    size,
)
from croncord.domain.jobs.container_rules import has_args, has_command, has_image
from croncord.domain.jobs.field_groups import GROUPS
from croncord.domain.jobs.field_table import FIELDS, JobField, Kind
from croncord.domain.jobs.field_text import (
    dependency,
    parse_command,
    parse_exit_codes,
    parse_share,
    split_items_note,
    wait_condition,
)
from croncord.domain.model import SCRIPT_BYTES_MAX
from croncord.errors import FieldError, Invalid
from croncord.text.files import decode_text, name_of, read_bytes
from croncord.text.parsing import parse_list, parse_pairs, text_lines

_FIELDS: Final = tuple(it for it in FIELDS if it.option and it.name != "container.command")
"""The fields that have their own option. What `--command` sets depends on the job."""
_COMMON: Final = (
    *("schedule", "timezone", "timeout_seconds", "retries.count"),
    *("environment", "user", "target.nodes", "tags", "heartbeat", "ping_grace_seconds"),
)
_ALIASES: Final = MappingProxyType({"schedule": ("--cron",), "timezone": ("--timezone",)})
_NO_LIMIT: Final = "none"
_LIST_READERS: Final[Mapping[Kind, Callable[[str], Any]]] = MappingProxyType(
    {
        Kind.PAIRS: option_type(lambda text: [*parse_pairs(text).items()]),
        Kind.LIST: entries,
        Kind.LINES: text_lines,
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
    """Add an option for each job field: the common ones, and then one group for each subject."""
    parser.set_defaults(no_container=False)
    common = parser.add_argument_group(COMMON_OPTIONS)
    common.add_argument(
        "--command",
        help="shell command line to run; in a container, the program and its arguments, "
        "without a shell",
    )
    common.add_argument(
        "--script",
        metavar="FILE|-",
        help="script file, or - for standard input; without a #! line, it stops at its first failed command",
    )
    fields = {field.name: field for field in _FIELDS}
    for name in _COMMON:
        _add_option(common, fields.pop(name), new=new)
    for section in (section for it in GROUPS for section in it.sections):
        others = [it for it in section.fields if it.name in fields]
        if not others:
            continue
        group = parser.add_argument_group(section.title.lower())
        for field in others:
            _add_option(group, field, new=new)
        if section.key == "container" and not new:
            group.add_argument(
                "--no-container",
                action="store_true",
                help="remove the image and all other container settings, so that the script runs on the host",
            )


def _add_option(group: Any, field: JobField, *, new: bool) -> None:
    replaces = not new and field.typed.kind in {Kind.LIST, Kind.LINES, Kind.CODES, Kind.OWN}
    group.add_argument(
        field.option,
        *_ALIASES.get(field.name, ()),
        dest=field.name,
        help=field.about + ("; replaces the whole list" if replaces else ""),
        **_argparse_options(field),
    )


def _argparse_options(field: JobField) -> dict[str, Any]:
    """Return the `add_argument` keyword arguments for a field."""
    kind, _, least = field.typed
    if field.name == "container.args":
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

    `replace_code` adds `--command`.

    Raises Invalid if the script cannot be read or options contradict each other.
    """
    fields: dict[str, Any] = {}
    for field in _FIELDS:
        value = getattr(args, field.name)
        if value is None:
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


def uses_container(fields: Mapping[str, Any], job: Mapping[str, Any]) -> bool:
    """Return whether the job runs in a container after the patch `fields`."""
    return fields.get("container", {}) is not None and (has_image(fields) or has_image(job))


def replace_code(fields: dict[str, Any], job: Mapping[str, Any], command: str | None) -> None:
    """Extend a patch with `--command`, so that a script, a command and `--args` replace each other.

    Raises Invalid.
    """
    if command and command.strip() and fields.get("script", "").strip():
        hint = "Use --command for one command line, or --script for a file."
        raise Invalid([FieldError("--command", "cannot be combined with --script")], hint=hint)
    _switch_heartbeat(fields, job, command)
    if "args" in (fields.get("container") or {}):
        _replace_with_args(fields, job, command)
    elif uses_container(fields, job):
        _replace_in_container(fields, job, command)
    elif command is not None and command.strip():
        fields["script"] = _script_of(command)
        _warn_of_local_file(command.strip())
    elif command is not None and "script" not in fields:  # probably an unset shell variable
        raise Invalid([FieldError("--command", "is empty")])
    elif has_image(job) and not job.get("script") and "script" not in fields:
        message = "would leave the job with nothing to run; add --command or --script"
        raise Invalid([FieldError("--no-container", message)])


def _switch_heartbeat(fields: dict[str, Any], job: Mapping[str, Any], command: str | None) -> None:
    """Remove what `--heartbeat` or `--no-heartbeat` replaces.

    The schedule and the period of a heartbeat job also replace each other.
    """
    if fields.get("heartbeat"):
        fields.setdefault("script", "")
    if fields.get("heartbeat", job.get("heartbeat")):
        if fields.get("expect_within_seconds"):
            fields.setdefault("schedule", ["@manual"])
        elif fields.get("schedule", ["@manual"]) != ["@manual"]:
            fields["expect_within_seconds"] = None
    elif job.get("heartbeat"):
        if not (command or "script" in fields or has_image(fields)):
            raise Invalid([FieldError("--no-heartbeat", "needs --command, --script or --image")])
        fields.setdefault("ping_grace_seconds", None)


def _replace_with_args(fields: dict[str, Any], job: Mapping[str, Any], command: str | None) -> None:
    if command is not None or "script" in fields:
        hint = "To pass a command or script to the image's ENTRYPOINT, add --use-entrypoint."
        message = "cannot be combined with --command or --script"
        raise Invalid([FieldError("--args", message)], hint=hint)
    if not uses_container(fields, job):
        raise Invalid([FieldError("--args", "needs --image")])
    fields["script"] = ""
    set_field(fields, "container.command", [])


def _replace_in_container(
    fields: dict[str, Any], job: Mapping[str, Any], command: str | None
) -> None:
    if command is not None:
        try:
            set_field(fields, "container.command", parse_command(command))
        except ValueError as error:
            hint = "In a container, --command is the program to start. For a shell, use --script."
            raise Invalid([FieldError("--command", str(error))], hint=hint) from None
    if has_command(fields):
        fields.setdefault("script", "")
    elif fields.get("script"):
        if has_command(job):
            set_field(fields, "container.command", [])
    elif "script" in fields or (command is not None and not job.get("script")):
        option = "--script" if "script" in fields else "--command"
        hint = "To run the image's own ENTRYPOINT and CMD, use --args '' instead."
        raise Invalid([FieldError(option, "is empty")], hint=hint)
    if "script" in fields and has_args(job):
        set_field(fields, "container.args", [])


def _warn_of_local_file(command: str) -> None:
    """Warn if the command is the relative path of a file here, which was probably meant for upload."""
    if not command.startswith("/") and os.path.isfile(command):  # noqa: PTH113 - `Path` raises for long text
        note(
            "warning: --command does not upload the file in this directory, and jobs start in "
            f"another one. Use --script {printable(shlex.quote(command))}, or an absolute path."
        )


def _script_of(command: str) -> str:
    """Return the script that runs a command line, or the JSON array that a container would take."""
    with contextlib.suppress(msgspec.DecodeError):
        command = shlex.join(msgspec.json.decode(command, type=list[str]))
    return command.removesuffix("\n") + "\n"


def read_script(source: str) -> str:
    """Read a script from a file, or standard input for `-`, keeping its line endings.

    Raises Invalid if it is unreadable, too large or not text.
    """
    try:
        # This limit is enough to detect an oversized script.
        data = read_bytes(source, at_most=2 * SCRIPT_BYTES_MAX)
    except Invalid as error:
        hint = (
            "A script must be a file on this host. For a command line, use `--command 'COMMAND'`."
        )
        raise Invalid(error.errors, hint=hint) from None
    return decode_text(data, name_of(source))
