"""Dispatch of `croncord NOUN VERB` to the module that implements the command.

Only the modules of the requested command are imported, to keep startup fast. The nouns that run a
node belong to a higher layer, and `croncord.__main__` adds them.
"""

import argparse
import importlib
import io
import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any

from croncord import __version__
from croncord.cli.command_tree import arguments_of, verbs_of
from croncord.cli.errors import BROKEN_PIPE, INTERRUPTED, report
from croncord.cli.hints import Commands, not_found_hint
from croncord.cli.parser import HELP_OPTIONS, Handler, Parser, Verbs, add_connection_options
from croncord.errors import ConfigError, CronCordError, NotFound
from croncord.protocol.cli_noun import Extension, Noun

Nouns = Mapping[str, Noun]

DESCRIPTION = "A distributed, highly available cron scheduler. No database or broker needed."

NOUNS: Nouns = {
    "status": Noun(
        "croncord.cli.status", "show what is wrong, what is running and which nodes are up"
    ),
    "job": Noun(
        "croncord.cli.jobs.commands",
        "create, edit and run jobs: schedules, retries, timeouts",
        extensions=(
            Extension("croncord.cli.jobs.edit", ("create", "add", "edit", "update")),
            Extension(
                "croncord.cli.jobs.lifecycle",
                ("pause", "resume", "mute", "snooze", "unmute", "reclaim"),
            ),
            Extension("croncord.cli.jobs.run", ("run", "why")),
            Extension("croncord.cli.jobs.trying", ("try",)),
            Extension("croncord.cli.jobs.versions", ("versions",)),
            Extension("croncord.cli.jobs.history", ("history", "runs", "logs", "log", "kill")),
            Extension("croncord.cli.jobs.apply", ("export", "plan", "apply", "schema")),
        ),
    ),
    "run": Noun(
        "croncord.cli.runs.commands", "inspect and control runs: logs, artifacts, workflows (DAGs)"
    ),
    "failure": Noun(
        "croncord.cli.failures", "list open failures by cause; rerun or acknowledge them"
    ),
    "problem": Noun("croncord.cli.problems", "list, acknowledge and rerun what needs attention"),
    "schedule": Noun("croncord.cli.schedule", "preview the run times of a cron expression"),
    "node": Noun("croncord.cli.cluster.nodes", "list, drain and remove nodes"),
    "cluster": Noun(
        "croncord.cli.cluster.commands",
        "manage the cluster: health, failover, join tokens, backup, TLS",
    ),
    "user": Noun("croncord.cli.auth.users", "manage users and their roles (RBAC)"),
    "token": Noun("croncord.cli.auth.tokens", "manage API tokens"),
    "doctor": Noun(
        "croncord.cli.doctor.command", "troubleshoot: run health checks and suggest fixes"
    ),
    "setup-link": Noun(
        "croncord.cli.auth.setup_link", "print a one-time link to set up an admin in the web UI"
    ),
    "completion": Noun(
        "croncord.cli.completion", "print a completion script for bash, zsh or fish"
    ),
}

_SECTIONS = {
    "basic commands": ("serve", "status", "job", "problem", "run"),
    "getting started": ("demo", "discover", "import", "notification", "setup-link"),
    "more job commands": ("schedule", "secret", "workflow", "calendar", "webhook"),
    "cluster commands": ("node", "cluster", "join", "doctor", "service"),
    "access and tools": ("user", "token", "audit", "mcp", "completion"),
}
"""The order of `croncord --help`. Other commands are added to "more job commands"."""
_SHORTCUTS = {"logs": ("job", "logs"), "list": ("job", "list"), "ls": ("job", "list")}
"""Verbs that work without their noun. They only read."""
_EXAMPLES = """\
examples:
  croncord job create backup --schedule '0 3 * * *' --command 'pg_dump shop > /srv/shop.sql'
  croncord job run backup --follow
  croncord job --help"""


def _command_list(nouns: Nouns) -> str:
    sections = {title: [it for it in names if it in nouns] for title, names in _SECTIONS.items()}
    placed = {name for names in sections.values() for name in names}
    sections["more job commands"] += [name for name in nouns if name not in placed]
    return "\n\n".join(
        "\n".join([f"{title}:", *(f"  {name:<14}{nouns[name].about}" for name in names)])
        for title, names in sections.items()
    )


def root_parser(nouns: Nouns) -> Parser:
    """Return the parser of the global options that precede the noun."""
    parser = Parser(
        prog="croncord",
        usage="croncord COMMAND [OPTION...]",
        description=f"{DESCRIPTION}\n\n{_command_list(nouns)}",
        epilog=_EXAMPLES,
    )
    parser.add_argument("--version", action="version", version=f"croncord {__version__}")
    add_connection_options(parser)
    parser.add_argument("noun", metavar="COMMAND", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    return parser


def noun_parser(noun: Noun, prefix: str = "") -> Parser:
    """Return the parser of one noun, with at least the subcommands that begin with `prefix`."""
    parser = Parser(prog="croncord")
    _add_command(parser.add_subparsers(dest="noun"), noun, prefix)
    return parser


def whole_parser(nouns: Nouns, *, only: Mapping[str, str] | None = None) -> Parser:
    """Return all commands, for completion and the man page.

    `only` maps the nouns to load to the prefix of the subcommands that they need.
    """
    parser = Parser(prog="croncord", description=DESCRIPTION)
    parser.add_argument("--version", action="store_true", help="print the version")
    add_connection_options(parser)
    commands = parser.add_subparsers(title="commands", metavar="COMMAND")
    for name, noun in nouns.items():
        if only is None or name in only:
            _add_command(commands, noun, only[name] if only else "")
        else:
            commands.add_parser(name, help=noun.about)
    parser.drop_aliases()
    return parser


def _add_command(nouns: Verbs[Any], noun: Noun, prefix: str) -> None:
    verbs = importlib.import_module(noun.module).add_parser(nouns)
    for module, names in noun.extensions:
        if not names or any(it.startswith(prefix) for it in names):
            importlib.import_module(module).add_verbs(verbs)


def run_command(arguments: Sequence[str], nouns: Nouns) -> int:
    """Run one command and return its exit status; argument errors raise SystemExit(2)."""
    _never_fail_to_print()
    try:
        status = _run(arguments, nouns)
        sys.stdout.flush()
    except CronCordError as e:
        return report(e)
    except UnicodeEncodeError:
        # Arguments in another encoding contain surrogates, which cannot be sent.
        bad_argument = next((a for a in arguments if not a.isprintable()), "")
        return report(
            ConfigError(
                f"{bad_argument!r} is not UTF-8" if bad_argument else "the input is not UTF-8",
                hint="Save the script that contains this command as UTF-8, and set LC_ALL to a UTF-8 locale.",
            )
        )
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        # The reader closed the pipe. Redirect stdout so that the flush at exit does not fail.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return BROKEN_PIPE
    return status


def _run(arguments: Sequence[str], nouns: Nouns) -> int:
    root = root_parser(nouns)
    args = root.parse_args(arguments)
    if not args.noun:
        sys.stderr.write(root.format_short_help())
        return 2
    first, *rest = args.noun
    if first == "help":
        return _run([*rest, "--help"], nouns)
    root.program = _program(args)
    _note_other_list(args.noun, nouns, root.program)
    words = [*(_SHORTCUTS.get(first) or _singular(first, rest, nouns)), *rest]
    parser = _parser_for(words, nouns, root)
    found = parser.parse_args(words, argparse.Namespace(**vars(args)))
    handler: Handler = found.handler
    try:
        return handler(found)
    except NotFound as error:
        error.hint = not_found_hint(parser, words, root.program) or error.hint
        raise


def _singular(word: str, rest: Sequence[str], nouns: Nouns) -> list[str]:
    """Read `jobs create` as `job create`, and `jobs` without a verb as `job list`."""
    noun = word.removesuffix("s")
    if word in nouns or noun not in nouns:
        return [word]
    has_verb = bool(rest) and not rest[0].startswith("-")
    verb = rest[0] if has_verb else "list"
    verbs = verbs_of(verbs_of(noun_parser(nouns[noun], verb))[noun])
    if has_verb:
        # `runs backup` must not get the hint of `run backup`, which starts the job.
        return [noun if verb in verbs else word]
    if "list" in verbs and not {*rest[:1]} & {*HELP_OPTIONS}:
        return [noun, "list"]
    return [noun if verbs else word]


def _parser_for(words: list[str], nouns: Nouns, root: Parser) -> Parser:
    """Return the parser of the command's noun. Exit with a hint if there is no such command."""
    noun = words[0]
    verb = "".join(words[1:2])
    if noun not in nouns:
        root.fail(f"unknown command {noun!r}", _commands(nouns).hint(words, root.program))
    parser = noun_parser(nouns[noun], "" if verb.startswith("-") else verb)
    parser.program = root.program
    command = verbs_of(parser)[noun]
    verbs = verbs_of(command)
    if verb in verbs or verb in HELP_OPTIONS or (not verbs and arguments_of(command)):
        return parser
    if verb and not verb.startswith("-"):
        error = f"`croncord {noun}` has no command {verb!r}"
        root.fail(error, _commands(nouns).hint(words, root.program))
    # `audit` needs no verb, and in `job --json list` the option is the mistake.
    if not command.get_default("handler") and not {*words} & {*verbs}:
        root.fail(f"`croncord {noun}` needs a command", _commands(nouns).hint(words, root.program))
    return parser


def _commands(nouns: Nouns) -> Commands:
    return Commands(nouns, cache(lambda name: noun_parser(nouns[name])))


def _program(args: argparse.Namespace) -> str:
    """Return `croncord` with the connection options that the user has put before the command."""
    given = {"--url": args.url, "--token": args.token and "TOKEN", "--ca": args.ca}
    return shlex.join(["croncord", *(it for pair in given.items() if pair[1] for it in pair)])


def _note_other_list(words: list[str], nouns: Nouns, program: str) -> None:
    """`list nodes` has always searched the jobs for that word, which few users expect."""
    if words[0] not in ("list", "ls") or not words[1:]:
        return
    if question := _commands(nouns).listing_hint(words[1], program):
        sys.stderr.write(f"note: this searches the jobs for {words[1]!r}. {question}\n")


def _never_fail_to_print() -> None:
    """Escape characters that the terminal's encoding lacks, instead of raising an error."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")
