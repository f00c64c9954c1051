"""Hints for a mistyped command line. Where possible, a hint is the whole command to run instead.

Such a command is one that the parser accepts, and it keeps the user's other arguments. Guesses at
the meaning come before corrections of the spelling.
"""

import argparse
import re
import shlex
from collections.abc import Callable, Collection, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from croncord.cli import guesses
from croncord.cli.command_tree import (
    Rejected,
    actions_of,
    arguments_of,
    command_of,
    current_names,
    example_of,
    options_of,
    try_parsing,
    verbs_of,
)
from croncord.text.parsing import close_matches

Words = list[str]

_SIMILARITY_MIN: Final = 0.7
_NEGATIONS: Final = ("un", "no-")
_CORRECTIONS_MAX: Final = 4
_RUN_ID: Final = re.compile(r"[0-9a-v]{24}")
_SCHEDULE: Final = re.compile(r"@\w.*|[\d*]\S*( +\S+){4,}")
_DURATION: Final = re.compile(r"(\d+[smhdw])+")
_NAME_ARGUMENTS: Final = ("NAME", "JOB", "WORD", "RUN|JOB")
_NOT_A_NAME: Final = re.compile(rf"{_SCHEDULE.pattern}|{_DURATION.pattern}|[./].*|.*\.backup")
_INVALID_CHOICE: Final = re.compile(r"argument (\S+): invalid choice: '([^']*)'")
_NOUNS_OF_BARE_VERBS: Final = ("job", "problem", "run", "cluster", "node")
_RELATED_NOUNS: Final = {
    "job": ("problem", "run"),
    "run": ("job", "problem"),
    "problem": ("job",),
    "failure": ("job",),
    "notification": ("job", "problem"),
    "workflow": ("job",),
    "cluster": ("node",),
}


class Commands:
    """Finds the command that a user means by an unknown one."""

    def __init__(
        self, nouns: Collection[str], parser_of: Callable[[str], argparse.ArgumentParser]
    ) -> None:
        self._names = nouns
        self._parser_of = parser_of

    def hint(self, words: Words, program: str) -> str:
        """Return the hint for a command line whose noun or verb is unknown."""
        for patterns, advice in guesses.ADVICE.items():
            if any(fnmatchcase(" ".join(words), it) for it in patterns.split(", ")):
                return advice
        if words == ["version"]:
            return _question(program, ["--version"])
        candidates = [*self._candidates(words)]
        for candidate in candidates:
            parser = self._parser_of(candidate[0])
            if fixed := corrected(parser, candidate):
                command = command_of(parser, fixed)
                if _lacks_name(command, fixed) or _lacks_code(fixed):
                    return _usage(command)
                return _question(program, fixed) + self._other_reading(words, fixed)
        if candidates:
            return _usage(command_of(self._parser_of(candidates[0][0]), candidates[0]))
        noun = words[0] if words[0] in self._names else words[0].removesuffix("s")
        if noun not in self._names:
            return "Run `croncord --help` to list the commands."
        listing = f"Run `croncord {noun} --help` to list the commands."
        if "show" not in self._verbs(noun) or words[2:]:
            return listing
        return f"To see that {noun}, run `{_line(program, [noun, 'show', words[1]])}`. {listing}"

    def _other_reading(self, words: Words, fixed: Words) -> str:
        """`run lgos` can name a job, or be a misspelled command that lacks its argument."""
        if words[0] != "run" or fixed != ["job", *words]:
            return ""
        similar = next(self._by_misspelled_verb("run", words[1:2]), None)
        return f" A similar command is `croncord {' '.join(similar)} RUN`." if similar else ""

    def listing_hint(self, word: str, program: str) -> str:
        """Suggest the command that lists what a word such as `nodes` names; empty for other words."""
        candidates = self._after_verb("list", [word])
        return next((_question(program, it) for it in candidates if len(it) == 2), "")

    def _verbs(self, noun: str) -> dict[str, str]:
        return current_names(verbs_of(self._parser_of(noun))[noun])

    def _candidates(self, words: Words) -> Iterator[Words]:
        """Yield the command lines that may be meant, the most likely first."""
        word, *rest = words
        if word in self._names:
            yield from self._below(word, rest)
            return
        yield from self._phrases(words)
        yield from self._phrases([word.removesuffix("s"), *rest])
        if rest:
            yield from self._after_verb(word, rest)
        for noun in self._nouns(word):
            yield from self._below(noun, rest, related=False)
        # A run's ID says that the verb is one of `run`.
        first = ("run",) if rest and _RUN_ID.fullmatch(rest[0]) else ()
        for noun in (*first, *_NOUNS_OF_BARE_VERBS):
            yield from self._by_verb(noun, words)
        for noun in _by_spelling(word, self._names):
            yield from self._below(noun, rest)
        yield from self._by_misspelled_verb("job", words)

    def _after_verb(self, verb: str, words: Words) -> Iterator[Words]:
        """Yield what a line such as `create job NAME` may mean."""
        word, *rest = words
        for noun in self._nouns(word):
            yield from self._phrases([word.removesuffix("s"), verb, *rest])
            yield from self._phrases([noun, verb, *rest])
            yield from self._by_verb(noun, [verb, *rest])

    def _nouns(self, word: str) -> list[str]:
        forms = (word, word.removesuffix("s"))
        meant = [*forms, *(it for form in forms for it in guesses.meanings(form, guesses.NOUNS))]
        return [*dict.fromkeys(it for it in meant if it in self._names)]

    def _phrases(self, words: Words, length_min: int = 1) -> Iterator[Words]:
        return (it for it in _phrases(words, length_min) if it[0] in self._names)

    def _below(self, noun: str, rest: Words, *, related: bool = True) -> Iterator[Words]:
        """Yield what the words after a noun may mean."""
        verbs = self._verbs(noun)
        if not verbs or (rest and rest[0] in verbs):
            yield [noun, *rest]
            yield from self._phrases([noun, *rest])
            return
        yield from self._phrases([noun, *rest], length_min=2)
        if not rest or rest[0].startswith("-"):
            yield from self._by_verb(noun, ["list", *rest])
            yield from self._phrases([noun, *rest])
            return
        yield from self._by_verb(noun, rest)
        # `run export` starts a job of that name, but `run pause backup` pauses one.
        is_name = related and noun == "run" and all(it.startswith("-") for it in rest[1:2])
        if related and not is_name:
            first = ("run",) if rest[1:] and _RUN_ID.fullmatch(rest[1]) else ()
            for other in (*first, *_RELATED_NOUNS.get(noun, ())):
                yield from self._by_verb(other, rest)
        yield from self._by_misspelled_verb(noun, rest)
        if rest[1:]:  # `job backup run`
            yield from self._by_verb(noun, [rest[1], rest[0], *rest[2:]])
        yield from self._phrases([noun, *rest])
        if is_name:
            yield ["run", "show", *rest] if _RUN_ID.fullmatch(rest[0]) else ["job", "run", *rest]

    def _by_verb(self, noun: str, words: Words) -> Iterator[Words]:
        word, *rest = words
        verbs = self._verbs(noun)
        for it in (word, *guesses.meanings(word, guesses.VERBS)):
            if it in verbs:
                yield [noun, verbs[it], *rest]

    def _by_misspelled_verb(self, noun: str, words: Words) -> Iterator[Words]:
        verbs = self._verbs(noun)
        return ([noun, verbs[it], *words[1:]] for it in _by_spelling(words[0], verbs))


def _phrases(words: Words, length_min: int) -> list[Words]:
    """Return the command lines of the phrases that `words` begin with, the longest phrase first."""
    found = [
        (len(phrase), meant.split())
        for meant, phrases in guesses.PHRASES.items()
        for phrase in map(str.split, phrases.split(","))
        if words[: len(phrase)] == phrase and len(phrase) >= length_min
    ]
    found.sort(key=lambda it: -it[0])
    return [_with_arguments(meant, words[length:]) for length, meant in found]


def _with_arguments(meant: Words, arguments: Words) -> Words:
    if "{}" not in meant:
        return [*meant, *arguments]
    at = meant.index("{}")
    return [*meant[:at], *arguments[:1], *meant[at + 1 :], *arguments[1:]]


def _lacks_name(command: argparse.ArgumentParser, words: Words) -> bool:
    """Whether a command needs a name, although its parser accepts a selection by tag instead."""
    takes_name = any(it.metavar in ("NAME", "JOB", "FILE|DIR") for it in arguments_of(command))
    return takes_name and words == command.prog.split()[1:]


def argument_hint(parser: argparse.ArgumentParser, words: Sequence[str], program: str) -> str:
    """Return the hint for a known command whose arguments `parser` does not accept."""
    command = command_of(parser, words)
    try:
        unknown = "".join(_misplaced(parser, words)[:1])
    except Rejected:
        unknown = ""
    if hint := _quoting_hint(command, words, unknown):
        return hint
    for candidate in [*_phrases([*words], length_min=2), [*words]]:
        if candidate[0] == words[0] and (fixed := corrected(parser, candidate)):
            return _question(program, fixed)
    option = unknown.partition("=")[0]
    family = [f"`{it}`" for it in options_of(command) if it.startswith(f"{option}-")]
    if option.startswith("--") and len(family) > 1:
        return f"Similar options: {', '.join(family)}."
    if option.startswith("-"):
        return options_hint(command)
    return _usage(command)


def options_hint(command: argparse.ArgumentParser) -> str:
    return f"Run `{command.prog} --help-all` to list the options."


def not_found_hint(parser: argparse.ArgumentParser, words: Words, program: str) -> str:
    """Return a hint if a missing job is really a value, as in `job mute backup 2h`; else empty."""
    fixed = corrected(parser, words)
    return _question(program, fixed) if fixed and fixed != words else ""


def _misplaced(parser: argparse.ArgumentParser, words: Sequence[str]) -> Words:
    """Return the arguments that are taken for a name but do not look like one, and the unknown ones."""
    found, unknown = try_parsing(parser, words)
    names: Words = []
    for it in arguments_of(command_of(parser, words)):
        if it.metavar in _NAME_ARGUMENTS and (value := getattr(found, it.dest, None)):
            names += value if isinstance(value, list) else [value]
    # In `job create '0 3 * * *' 'df -h'`, the second value is no name either.
    values = [it for it in names if _NOT_A_NAME.fullmatch(it) or (" " in it and _lacks_code(words))]
    return [*values, *unknown]


def _lacks_code(words: Sequence[str]) -> bool:
    has_code = {"--command", "--script", "--image", "--heartbeat"} & {*words}
    return [*words[:2]] == ["job", "create"] and not has_code


def corrected(parser: argparse.ArgumentParser, words: Words, changes: int = 0) -> Words | None:
    """Return the words, with a few arguments corrected if necessary; None if that does not help."""
    try:
        unknown = _misplaced(parser, words)
    except Rejected as rejected:
        attempts = _with_other_choice(rejected, words)
    else:
        if not unknown:
            return words
        attempts = _with_other_argument(command_of(parser, words), words, unknown[0])
    if changes == _CORRECTIONS_MAX:
        return None
    return next(filter(None, (corrected(parser, it, changes + 1) for it in attempts)), None)


def _with_other_choice(rejected: Rejected, words: Words) -> Iterator[Words]:
    invalid = _INVALID_CHOICE.match(rejected.message)
    if not invalid or invalid[2] not in words:
        return
    argument, word = invalid.groups()
    at = words.index(word)
    if at and not argument.startswith("-"):  # `set-channel slack ops`
        yield [*words[: at - 1], word, words[at - 1], *words[at + 1 :]]
    for action in actions_of(rejected.command):
        if argument == ("/".join(action.option_strings) or action.metavar or action.dest):
            choices = [*map(str, action.choices or ())]
            meant = [it for it in guesses.meanings(word, guesses.VERBS) if it in choices]
            for choice in (*meant, *_by_spelling(word, choices)):
                yield [*words[:at], choice, *words[at + 1 :]]


def _with_other_argument(
    command: argparse.ArgumentParser, words: Words, unknown: str
) -> Iterator[Words]:
    options = options_of(command)
    if "--" in words and "--command" in options:
        at = words.index("--")
        yield [*words[:at], "--command", shlex.join(words[at + 1 :])]
    if unknown not in words:  # argparse has split `-ab`
        return
    at = len(words) - 1 - words[::-1].index(unknown)
    before = words[:at]
    after = words[at + 1 :]
    if unknown.startswith("-"):
        yield from _with_other_option(command, before, unknown, after)
        return
    for it in _options_for_value(unknown, words):
        if it in options and it not in words:
            yield [*before, it, unknown, *after]


def _with_other_option(
    command: argparse.ArgumentParser, before: Words, unknown: str, after: Words
) -> Iterator[Words]:
    options = options_of(command)
    option, equals, value = unknown.partition("=")
    word = option.lstrip("-")
    if equals:
        after = [value, *after]
    if option in options:  # `job --json list`
        yield [*before, *after, option]
    if word in ("name", "job") and any(it.metavar != "WORD" for it in arguments_of(command)):
        yield [*before, *after]
    if word in ("every", "interval") and after and "--schedule" in options:
        yield [*before, "--schedule", f"@every {after[0]}", *after[1:]]
    if word in ("o", "output", "format") and after[:1] == ["json"] and "--json" in options:
        yield [*before, "--json", *after[1:]]
    for it in _similar_options(command, word):
        yield [*before, it, *after]


def _options_for_value(value: str, words: Words) -> list[str]:
    """Return the options before which a stray value may belong."""
    if _SCHEDULE.fullmatch(value):
        return ["--schedule"]
    if _DURATION.fullmatch(value):
        return ["--for"]
    if _lacks_code(words):
        return ["--script" if value.endswith((".sh", ".py")) and _is_file(value) else "--command"]
    if words[:2] == ["cluster", "join-token"]:
        return ["--name"]
    return ["--job"]


def _is_file(path: str) -> bool:
    try:
        return Path(path).is_file()
    except OSError:  # too long, or not readable
        return False


def _similar_options(command: argparse.ArgumentParser, word: str) -> list[str]:
    options = {
        name.removeprefix("--"): it
        for name, it in options_of(command).items()
        if name.startswith("--") and it.dest != "help"
    }
    field = word.replace("-", "_").replace(".", "_")  # as in job files and the API
    found = [it for it in guesses.meanings(word, guesses.OPTIONS) if it in options]
    found += [name for name, it in options.items() if it.dest.replace(".", "_") == field]
    found += _by_spelling(word, options)
    return [f"--{it}" for it in dict.fromkeys(found) if it != word]


def _quoting_hint(command: argparse.ArgumentParser, words: Sequence[str], stray: str) -> str:
    """Recognize the rest of a value that the shell has split at its spaces."""
    triples = zip(words, words[1:], words[2:], strict=False)
    option, value = next(((a, b) for a, b, c in triples if c == stray), ("", ""))
    if not stray or stray.startswith("--") or " " in value or re.fullmatch(r"@[a-z]+ly", value):
        return ""
    if option in ("--schedule", "--cron") or any(it.dest == "expr" for it in actions_of(command)):
        return "Put the schedule in quotes, such as '0 3 * * *', so that the shell leaves it alone."
    if option in (name for name, it in options_of(command).items() if it.nargs != 0):
        return f"If the value of `{option}` contains spaces, put it in quotes."
    return ""


def _by_spelling(word: str, known: Collection[str]) -> list[str]:
    """Return the names that `word` abbreviates or misspells, the most likely first."""
    word = word.lower()
    found = sorted((it for it in known if len(word) > 1 and it.startswith(word)), key=len)
    found += [it for it in known if sorted(it) == sorted(word)]
    found += close_matches(word, known, cutoff=_SIMILARITY_MIN)
    # The opposite of a word is spelled almost like it.
    return [it for it in found if not any(word == no + it or it == no + word for no in _NEGATIONS)]


def _usage(command: argparse.ArgumentParser) -> str:
    usage = f"Run `{command.prog} --help` for usage."
    example = example_of(command)
    return f"{usage} Example: {example}" if example else usage


def _line(program: str, words: Words) -> str:
    """Return a command as one would type it, but without a token, since errors get into logs."""
    shown = [
        "TOKEN" if option == "--token" else re.sub(r"^--token=.*", "--token=TOKEN", word)
        for option, word in zip(["", *words], words, strict=False)
    ]
    return f"{program} {shlex.join(shown)}"


def _question(program: str, words: Words) -> str:
    return f"Did you mean `{_line(program, words)}`?"
