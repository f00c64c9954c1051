"""Hints for unknown commands, options and choices: by meaning first, then by spelling.

A hint names only what the command has, and a guess at the meaning must fit the other arguments.
"""

import argparse
import contextlib
import io
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final

from croncord.text.parsing import close_matches

ParserOf = Callable[[str], argparse.ArgumentParser]
"""Returns a parser for the command lines that begin with this noun."""

_WORDS: Final = {
    "show": "get describe inspect info status view details",
    "status": "show info health list",
    "list": "ls status all",
    "create": "add new make",
    "add": "create new",
    "set": "create add new edit update",
    "edit": "update modify change set rename",
    "delete": "remove rm del",
    "remove": "delete rm del",
    "revoke": "delete remove rm",
    "restore": "undelete undo rollback",
    "run": "start trigger exec execute",
    "try": "test",
    "kill": "stop cancel abort terminate",
    "logs": "output tail",
    "history": "executions results",
    "rerun": "retry restart",
    "pause": "disable suspend",
    "mute": "snooze silence",
    "resume": "enable unpause",
    "drain": "cordon pause disable",
    "undrain": "uncordon resume enable",
    "plan": "diff validate check",
    "apply": "import",
    "acknowledge": "ack",
    "succeeded": "success successful ok",
    "failed": "failure error",
    "pending": "queued waiting",
}
"""Commands and choices, each with the words that other tools use for it."""
_OPTIONS: Final = {
    "schedule": "s crontab expr expression when",
    "command": "c cmd exec run",
    "script": "file script-file",
    "tz": "timezone time-zone zone",
    "timeout": "max-time time-limit max-duration",
    "retries": "retry attempts max-retries",
    "env": "e var variable",
    "user": "u run-as",
    "node": "host hostname server",
    "working-directory": "cwd dir directory workdir chdir",
    "memory-bytes": "memory memory-limit max-memory",
    "cpu-percent": "cpu-limit",
    "overlap": "concurrency concurrency-policy",
    "after": "depends-on needs",
    "paused": "disabled disable suspend",
    "param": "p parameter",
    "follow": "f watch logs",
    "tail": "n lines last",
    "limit": "n count last",
    "state": "status",
    "with-tag": "selector",
    "yes": "y f force",
}
"""Options, each with the names that other tools use for it."""
_TASKS: Final = {
    "acknowledge": "To acknowledge a job's problems, use `croncord problem ack NAME`.",
    "rerun": "To rerun a job's failures, use `croncord problem rerun NAME`. For one run, use `croncord run rerun ID`.",
    "mute": "To stop a job's notifications for a while, use `croncord job mute NAME --for 2h`.",
}
"""Verbs that users look for under many nouns."""
_SIBLINGS: Final = {"job": "run", "run": "job"}
_SIMILARITY_MIN: Final = 0.7
_NEGATIONS: Final = ("un", "no-")


def verbs_of(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    """Return the parser of each subcommand, by every name that it accepts."""
    return next((it.choices for it in _actions(parser) if isinstance(it.choices, dict)), {})


def current_names(parser: argparse.ArgumentParser) -> dict[str, str]:
    """Map every name of a subcommand, including hidden aliases, to the name that help shows."""
    return {name: it.prog.rpartition(" ")[2] for name, it in verbs_of(parser).items()}


def _actions(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    return parser._actions  # noqa: SLF001  # argparse has no public list


def noun_hint(words: Sequence[str], nouns: Mapping[str, str], parser_of: ParserOf) -> str:
    """Suggest a command for an unknown first word. `nouns` maps all names to the current ones."""
    word = words[0]
    if hint := _task_hint(word):
        return hint
    for noun in ("job", "run", "cluster"):
        if verb := _verb_by_meaning([noun, *words], parser_of(noun)):
            return _question(f"croncord {noun} {verb}")
    if verb := _verb_by_meaning(["job", word], parser_of("job")):  # with wrong arguments
        return f"Run `croncord job {verb} --help` to see how to do that with a job."
    if close := _by_spelling(word, nouns):
        return _question(nouns[close[0]])
    return "Run `croncord --help` to list the commands."


def verb_hint(words: Sequence[str], parser_of: ParserOf) -> str:
    """Suggest a command for an unknown second word."""
    noun, word, *rest = words
    if verb := _verb_by_meaning(words, parser_of(noun)):
        return _question(verb)
    sibling = _SIBLINGS.get(noun)
    if sibling and (verb := _verb_by_meaning([sibling, word, *rest], parser_of(sibling))):
        return _question(f"croncord {sibling} {verb}")
    if hint := _task_hint(word):
        return hint
    verbs = current_names(verbs_of(parser_of(noun))[noun])
    if close := _by_spelling(word, verbs):
        return _question(verbs[close[0]])
    listing = f"Run `croncord {noun} --help` to list the commands."
    if noun == "run":
        return f"To start that job, use `croncord job run {shlex.quote(word)}`. {listing}"
    return listing


def _task_hint(word: str) -> str:
    return next((_TASKS[it] for it in (word, *_by_meaning(word, _WORDS)) if it in _TASKS), "")


def _verb_by_meaning(words: Sequence[str], parser: argparse.ArgumentParser) -> str:
    noun, word, *rest = words
    names = current_names(verbs_of(parser)[noun])
    verbs = [names[it] for it in (word, *_by_meaning(word, _WORDS)) if it in names]
    accepted = [it for it in verbs if _leftovers(parser, [noun, it, *rest]) == []]
    # Without arguments, nothing contradicts a command that needs some.
    return next(iter(accepted if rest else [*accepted, *verbs]), "")


def choice_hint(parser: argparse.ArgumentParser, argument: str, word: str) -> str:
    """Suggest a choice of the argument that argparse names so in its error; empty for none."""
    for action in _actions(parser):
        if argument == ("/".join(action.option_strings) or action.metavar or action.dest):
            choices = [*map(str, action.choices or ())]
            meant = [it for it in _by_meaning(word, _WORDS) if it in choices]
            return next(map(_question, [*meant, *_by_spelling(word, choices)]), "")
    return ""


def leftover_hint(
    parser: argparse.ArgumentParser, words: Sequence[str], leftovers: Sequence[str]
) -> str:
    """Explain the arguments that `parser` did not recognize in `words`."""
    command = parser
    for word in words:
        command = verbs_of(command).get(word, command)
    first = leftovers[0]
    is_option = first.startswith("-") and first in words  # argparse may have split `-ab`
    if is_option and (hint := _option_hint(parser, command, words, first)):
        return hint
    if hint := _quoting_hint(command, words, first):
        return hint
    usage = f"Run `{command.prog} --help` for usage."
    examples = (command.epilog or "").splitlines()[1:]
    return usage if is_option or not examples else f"{usage} Example: {examples[0].strip()}"


def _option_hint(
    parser: argparse.ArgumentParser,
    command: argparse.ArgumentParser,
    words: Sequence[str],
    unknown: str,
) -> str:
    option, equals, value = unknown.partition("=")
    word, at = option.lstrip("-"), words.index(unknown)

    def is_fixed_by(*replacement: str) -> bool:
        left = _leftovers(parser, [*words[:at], *replacement, *words[at + 1 :]])
        # Another unknown option gets its own hint next.
        return left is not None and all(it.startswith("-") for it in left[:1])

    if any(option in it.option_strings for it in _actions(command)):
        return f"Put `{option}` after `{command.prog}`."
    arguments = {it.metavar for it in _actions(command) if not it.option_strings}
    is_argument = word in ("name", "job") and arguments & {"NAME", "JOB", "RUN|JOB"}
    if is_argument and is_fixed_by(*([value] if equals else [])):
        return f"Pass the name as an argument, without `{option}`."
    for name in _similar_options(command, word):
        if is_fixed_by(f"--{name}{equals}{value}"):
            return _question(f"--{name}")
    names = (name for it in _actions(command) for name in it.option_strings)
    family = [f"`{it}`" for it in names if it.startswith(f"{option}-")]
    return f"Similar options: {', '.join(family)}." if len(family) > 1 else ""


def _similar_options(command: argparse.ArgumentParser, word: str) -> Iterator[str]:
    options = {
        option.removeprefix("--"): action
        for action in _actions(command)
        for option in action.option_strings
        if option.startswith("--")
    }
    yield from (it for it in _by_meaning(word, _OPTIONS) if it in options)
    field = word.replace("-", "_").replace(".", "_")  # as in job files and the API
    yield from (name for name, it in options.items() if it.dest.replace(".", "_") == field)
    yield from _by_spelling(word, options)


def _quoting_hint(command: argparse.ArgumentParser, words: Sequence[str], stray: str) -> str:
    """Recognize the rest of a value that the shell has split at its spaces."""
    triples = zip(words, words[1:], words[2:], strict=False)
    option, value = next(((a, b) for a, b, c in triples if c == stray), ("", ""))
    if stray.startswith("--") or " " in value:
        return ""
    takes_value = {name for it in _actions(command) if it.nargs != 0 for name in it.option_strings}
    if option in ("--schedule", "--cron") or any(it.dest == "expr" for it in _actions(command)):
        return "Put the schedule in quotes, such as '0 3 * * *', so that the shell leaves it alone."
    if option in takes_value:
        return f"If the value of `{option}` contains spaces, put it in quotes."
    return ""


def _by_meaning(word: str, table: Mapping[str, str]) -> list[str]:
    return [name for name, guesses in table.items() if word.lower() in guesses.split()]


def _by_spelling(word: str, known: Collection[str]) -> list[str]:
    """Return the names that `word` abbreviates or misspells, the most likely first."""
    word = word.lower()
    found = sorted((it for it in known if len(word) > 1 and it.startswith(word)), key=len)
    found += [it for it in known if sorted(it) == sorted(word)]
    found += close_matches(word, known, cutoff=_SIMILARITY_MIN)
    # The opposite of a word is spelled almost like it.
    return [it for it in found if not any(word == no + it or it == no + word for no in _NEGATIONS)]


def _leftovers(parser: argparse.ArgumentParser, words: Sequence[str]) -> list[str] | None:
    """Return the arguments that the parser does not recognize; None if it rejects the others."""
    with contextlib.redirect_stderr(io.StringIO()), contextlib.redirect_stdout(io.StringIO()):
        try:
            return parser.parse_known_args(words)[1]
        except SystemExit as end:
            return None if end.code else []


def _question(name: str) -> str:
    return f"Did you mean `{name}`?"
