"""Shell completion of commands, options and job names, with argcomplete.

Every command imports this module, and the shell runs one for each Tab, so slow imports are deferred.
"""

import argparse
import os
from itertools import zip_longest
from typing import Any, Final

from croncord.cli.main import Nouns, whole_parser
from croncord.cli.output import echo
from croncord.cli.parser import Verbs
from croncord.errors import CronCordError
from croncord.text.printable import printable

SHELLS: Final = ("bash", "zsh", "fish")
_EXAMPLES: Final = """\
examples:
  croncord completion bash > ~/.croncord.bash   # source it in ~/.bashrc
  croncord completion zsh > ~/.croncord.zsh     # source it after compinit
  croncord completion fish > ~/.config/fish/completions/croncord.fish"""


def add_parser(nouns: Verbs[Any]) -> None:
    parser = nouns.add_parser(
        "completion",
        help="print a shell completion script",
        description="Print a script that makes your shell complete commands, options and job names.",
        epilog=_EXAMPLES,
    )
    parser.add_argument("shell", choices=SHELLS, help="your shell")
    parser.set_defaults(handler=_print_script)


def _print_script(args: argparse.Namespace) -> int:
    echo(completion_script(args.shell))
    return 0


def completion_script(shell: str) -> str:
    from argcomplete.shell_integration import shellcode  # noqa: PLC0415

    return shellcode(["croncord"], shell=shell)


def complete(nouns: Nouns) -> None:
    """Send the shell the completions of its command line, and exit."""
    from argcomplete import CompletionFinder  # noqa: PLC0415

    class Finder(CompletionFinder):
        def filter_completions(self, completions: list[str]) -> list[str]:
            """Remove duplicates. The inherited method compares each name with all others."""
            return list(dict.fromkeys(completions))

    line = os.environ.get("COMP_LINE", "")[: int(os.environ["COMP_POINT"])]
    parser = whole_parser(nouns, only=_verb_prefixes(line.split()))
    _add_completers(parser)
    Finder()(parser, always_complete_options=False)


def _verb_prefixes(words: list[str]) -> dict[str, str]:
    """Map each word, since any may be the noun, to the start of its verb; empty if unsure."""
    return {
        word: following if following.isalpha() and words.count(word) == 1 else ""
        for word, following in zip_longest(words, words[1:], fillvalue="")
    }


def _add_completers(parser: argparse.ArgumentParser) -> None:
    for action in parser._actions:  # noqa: SLF001  # argparse has no public list
        if isinstance(action.choices, dict):
            for command in action.choices.values():
                _add_completers(command)
        elif action.dest in ("job", "jobs", "after") or action.metavar == "RUN|JOB":
            vars(action)["completer"] = _job_names


def _job_names(prefix: str, parsed_args: argparse.Namespace, **_: object) -> dict[str, str]:
    """Return names with descriptions. An error is printed, or it would look like no match."""
    from argcomplete import warn  # noqa: PLC0415

    from croncord.cli.job_names import fetch_names  # noqa: PLC0415

    try:
        return fetch_names(parsed_args, prefix)
    except CronCordError as error:
        warn(f"croncord: cannot complete job names: {printable(error.message)}")
        return {}
