"""Questions about the parsers: which commands and options exist, and what they accept."""

import argparse
import contextlib
import io
from collections.abc import Sequence


class Rejected(Exception):
    """A parser has found a usage error. `Parser.parse_args` prints it, with a hint."""

    def __init__(self, command: argparse.ArgumentParser, message: str) -> None:
        super().__init__(message)
        self.command = command
        self.message = message


def actions_of(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    return parser._actions  # noqa: SLF001  # argparse has no public list


def arguments_of(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    """Return the positional arguments."""
    return [it for it in actions_of(parser) if not it.option_strings]


def options_of(parser: argparse.ArgumentParser) -> dict[str, argparse.Action]:
    """Return each option by each of its names, such as `--tz`."""
    return {name: it for it in actions_of(parser) for name in it.option_strings}


def verbs_of(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    """Return the parser of each subcommand, by every name that it accepts."""
    return next((it.choices for it in actions_of(parser) if isinstance(it.choices, dict)), {})


def current_names(parser: argparse.ArgumentParser) -> dict[str, str]:
    """Map every name of a subcommand, including hidden aliases, to the name that help shows."""
    return {name: it.prog.rpartition(" ")[2] for name, it in verbs_of(parser).items()}


def command_of(parser: argparse.ArgumentParser, words: Sequence[str]) -> argparse.ArgumentParser:
    """Return the parser of the subcommand that a command line names."""
    for word in words:
        parser = verbs_of(parser).get(word, parser)
    return parser


def example_of(command: argparse.ArgumentParser) -> str:
    """Return the first example that shows the command itself; empty if there is none."""
    lines = (it.strip() for it in (command.epilog or "").splitlines())
    return next((it for it in lines if command.prog in it), "")


def try_parsing(
    parser: argparse.ArgumentParser, words: Sequence[str]
) -> tuple[argparse.Namespace, list[str]]:
    """Return the recognized arguments and the others. Raises Rejected for any other error."""
    try:
        with contextlib.redirect_stdout(io.StringIO()):
            return parser.parse_known_args(words)
    except SystemExit:  # `--help`
        return argparse.Namespace(), []
