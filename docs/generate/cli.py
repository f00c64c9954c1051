"""The pages of the command line, from its parsers.

argparse's own formatter is not used, because its output depends on the terminal and on Python's version.
"""

import argparse
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from typing import Final

from croncord.__main__ import NOUNS
from croncord.cli.errors import BROKEN_PIPE, INTERRUPTED
from croncord.cli.main import whole_parser
from croncord.config.settings import Settings
from croncord.domain.jobs.field_table import FIELDS
from croncord.errors import CronCordError
from croncord.text.manual import anchor_of
from docs.generate.markdown import (
    Page,
    code,
    code_block,
    codes,
    plain,
    require_all,
    sentence,
    table,
)

Parser = argparse.ArgumentParser

INTRODUCTION: Final = """
This page lists every command of `croncord`. In the terminal, `--help` shows the common options of a command, and
`--help-all` shows all of them. For a first tour, see [Command line](../automate/cli.md).
"""
CONNECTION: Final = """
Every command that contacts a node takes these options, before or after its name. A command whose usage shows `--json`
can print its result as JSON.
"""
JOB_OPTIONS: Final = "It also takes the option of each [job field](../job-fields.md)."
SETTING_OPTIONS: Final = "It also takes the option of each [node setting](../settings.md)."
_EXIT_STATUSES: Final = {
    0: "Success.",
    1: "The operation failed. With `--wait`, the run did not succeed. For `status`, something needs attention.",
    2: "An argument, value or setting is invalid.",
    3: "No node or no leader responded, or the outcome is unknown.",
    4: "The token is invalid, or lacks the permission.",
    5: "The job, run or other resource was not found.",
    6: "The current state does not allow the change.",
    75: "`serve` cannot start yet, for example because a port is in use. Restarting may help.",
    78: "The configuration of `serve` is invalid. Restarting does not help.",
    79: "The node that `serve` runs was removed from its cluster.",
    INTERRUPTED: "The command was interrupted.",
    BROKEN_PIPE: "The program that read the command's output closed the pipe.",
}
_FIELD_OPTIONS: Final = {(it.name, it.option) for it in FIELDS}
_JSON_HELP: Final = "print the result as JSON"


def pages() -> dict[str, Page]:
    nouns = dict(sorted(_subcommands(command_parser()).items()))
    listed = (
        [f"[`{_name(it)}`](cli/{noun}.md#{anchor_of(it.prog)})", _description(it)]
        for noun, parser in nouns.items()
        for it in _commands(parser)
    )
    statuses = [*map(str, _EXIT_STATUSES)]
    require_all([*statuses, *_exit_statuses(CronCordError)], statuses, "docs/generate/cli.py")
    index = [
        "# CLI reference",
        INTRODUCTION,
        "## Commands",
        table(("Command", "Description"), listed),
        "## Connection options",
        CONNECTION,
        _option_table(command_parser(), _connection_options(command_parser())),
        "## Exit status",
        table(("Status", "Meaning"), ([str(it), about] for it, about in _EXIT_STATUSES.items())),
    ]
    return {"cli.md": index} | {f"cli/{noun}.md": _noun_page(it) for noun, it in nouns.items()}


def _exit_statuses(error: type[CronCordError]) -> Iterator[str]:
    yield str(error.exit_code)
    for it in error.__subclasses__():
        yield from _exit_statuses(it)


@cache
def command_parser(*words: str) -> Parser:
    """Return the parser of a command such as `job create`."""
    if not words:
        return whole_parser(NOUNS)
    return _subcommands(command_parser(*words[:-1]))[words[-1]]


def option_text(action: argparse.Action) -> str:
    """Return an option with all its names and its value, or the name of a positional argument."""
    if not action.option_strings:
        return code(_value(action))
    return codes(f"{it} {_value(action)}".rstrip() for it in action.option_strings)


def _value(action: argparse.Action) -> str:
    if action.nargs == 0:
        return ""
    if isinstance(action.metavar, tuple):
        return " ".join(action.metavar)
    return action.metavar or "|".join(map(str, action.choices or ())) or action.dest.upper()


def _subcommands(parser: Parser) -> dict[str, Parser]:
    return next((it.choices for it in parser._actions if isinstance(it.choices, dict)), {})


def _commands(parser: Parser) -> Iterator[Parser]:
    """Yield the commands that can run. `croncord audit` can, although it has a subcommand."""
    if parser.get_default("handler"):
        yield parser
    for it in _subcommands(parser).values():
        yield from _commands(it)


def _name(parser: Parser) -> str:
    return parser.prog.removeprefix("croncord ")


def _description(parser: Parser) -> str:
    return sentence(parser.description, of=parser.prog)


def _noun_page(noun: Parser) -> Page:
    blocks = [f"# {noun.prog}", _description(noun)]
    for command in _commands(noun):
        if command is not noun:
            blocks += [f"## {command.prog}", _description(command)]
        blocks += _command(command)
    return [*blocks, "See the [CLI reference](../cli.md) for connection options and exit statuses."]


def _command(parser: Parser) -> Page:
    actions = [
        it
        for it in parser._actions
        if it not in _connection_options(parser)
        and it.dest != "help"
        and it.help != argparse.SUPPRESS
        and not isinstance(it.choices, dict)
    ]
    elsewhere = {it: _documented_elsewhere(parser, it) for it in actions}
    own = [it for it in actions if not elsewhere[it] and it.help != _JSON_HELP]
    return [
        code_block(_usage(parser, actions)),
        _option_table(parser, own),
        *dict.fromkeys(elsewhere.values()),
        *_epilog(parser.epilog or ""),
    ]


def _connection_options(parser: Parser) -> list[argparse.Action]:
    groups = (it for it in parser._action_groups if it.title == "connection")
    return [action for it in groups for action in it._group_actions]


def _documented_elsewhere(parser: Parser, action: argparse.Action) -> str:
    """Return the sentence that replaces an option that another page lists; else empty."""
    if _name(parser) == "serve" and action.dest in Settings.__struct_fields__:
        return SETTING_OPTIONS
    is_field = any((action.dest, it) in _FIELD_OPTIONS for it in action.option_strings)
    return JOB_OPTIONS if is_field and _name(parser) in ("job create", "job edit") else ""


def _usage(parser: Parser, actions: list[argparse.Action]) -> str:
    forms = {"?": "[{}]", "*": "[{}…]", "+": "{}…"}
    words = [parser.prog]
    options = [it for it in actions if it.option_strings]
    words += [
        forms.get(str(it.nargs), "{}").format(_value(it)) for it in actions if it not in options
    ]
    words += [f"{it.option_strings[0]} {_value(it)}".rstrip() for it in options if it.required]
    if any(not it.required and it.help != _JSON_HELP for it in options):
        words.append("[OPTION…]")
    if any(it.help == _JSON_HELP for it in options):
        words.append("[--json]")
    return " ".join(words)


def _option_table(parser: Parser, actions: list[argparse.Action]) -> str:
    rows = []
    for it in sorted(actions, key=lambda it: bool(it.option_strings)):
        values = vars(it) | {"choices": ", ".join(map(str, it.choices or ()))}
        about = sentence((it.help or "") % values, of=f"{it.dest} of `{parser.prog}`")
        rows.append([option_text(it), about])
    return table(("Argument", "Description"), rows)


def _epilog(text: str) -> Iterator[str]:
    """Yield the examples as code, with their remarks as comments, and the rest as prose."""
    for paragraph in text.split("\n\n"):
        title, _, examples = paragraph.partition("\n")
        if title not in ("example:", "examples:"):
            yield plain(paragraph)
            continue
        # An indented line is a remark, unless the line above continues in it.
        commented = re.sub(r"(?<!\\)\n {4}(?=[^\s#-])", "\n    # ", textwrap.dedent(examples))
        yield title.capitalize()
        yield code_block(commented)
