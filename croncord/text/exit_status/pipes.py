"""Finds the pipes that hide a failure in a script with a shebang, for a warning."""

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from croncord.text.exit_status import programs
from croncord.text.exit_status.programs import (
    PASSES_MESSAGES,
    is_chain,
    is_grep,
    is_work,
    reads_file,
    unwrapped,
)
from croncord.text.shell_lines import statements
from croncord.text.shell_parser import Command, Pipeline, all_commands, inner_code, parse

_STOPS_READING: Final = re.compile(
    r"(?:head|read|cmp)(?: .*)?|dd .*\bcount=.*|sed .*(?<![a-zA-Z])q\b.*|[gm]?awk .*\bexit\b.*"
    r"|z?[ef]?grep (?:.* )?(?:-[a-zA-Z]*[qmlL]|--(?:quiet|silent|max-count|files-with)).*"
)
_RUNS_CODE: Final = re.compile(
    r"(?:^|[ /])(?:(?:ba|da)?sh|su|runuser|flock) (?:\S+ ){0,8}-\w*c ['\"]"
)
_CHECKS_PIPES: Final = re.compile(r"pipefail|PIPESTATUS|pipestatus")
_BEGINS_WITH_PIPEFAIL: Final = re.compile(r"(?:#[^\n]*+\n|\n|(?!))*+set [-\w ]*pipefail")
_EXITS_ON_ERROR: Final = re.compile(r"\bset(?: [-+]\w+)* -[a-z]*e|\berrexit\b")
_SHEBANG_OPTION_E: Final = re.compile(r"#!.* -[a-z]*e")
_PASSES_STATUS_ON: Final = re.compile(r"fi|done|exit")
_NAME_MAX: Final = 40
_TO_FILE: Final = "Write its output to a file first"


class Use(NamedTuple):
    """What becomes of the exit status of a list's last pipeline."""

    is_checked: bool
    """It decides the result, or what runs next."""
    is_quoted: bool = False
    """It is in the code of `sh -c`, which the script's options do not reach."""


class Pipe(NamedTuple):
    pipeline: Pipeline
    work: int
    """The index of its first command whose failure matters."""
    use: Use

    @property
    def last(self) -> Command:
        return self.pipeline.commands[-1]

    @property
    def is_cut_short(self) -> bool:
        """Whether a reader such as `head` can close the pipe. Python then exits as after a crash."""
        readers = self.pipeline.commands[self.work + 1 :]
        return any(_STOPS_READING.fullmatch(unwrapped(it).text) for it in readers)

    @property
    def is_worth_warning(self) -> bool:
        """In `cat FILE | work`, a missing file matters only if the empty result replaces another."""
        return any(map(is_work, self.pipeline.commands[:-1])) or _overwrites_file(self.last)


class HiddenFailure(NamedTuple):
    line: int
    cause: str
    advice: str


def hidden_failure(script: str, *, has_pipefail: bool) -> HiddenFailure | None:
    """Return the first pipe of a shell script that hides a failure of its work.

    `has_pipefail`: the script's shell is known to have that option.

    A script that mentions `pipefail` or `PIPESTATUS` has none. Otherwise a pipe counts if it ends in a
    program that processes its input, overwrites a file, or has an exit code that matters: in the last
    line, or tested with `&&`, `||`, `$?` or `set -e`. Only the first 8,192 characters are read, and
    pipes within `$(…)` or a one-line `case` are not checked. Saving never rewrites a pipe.
    """
    if _BEGINS_WITH_PIPEFAIL.match(script) or not _may_have_pipe(script):  # `doctor` reads all jobs
        return None
    shebang = script.partition("\n")[0] if script.startswith("#!") else ""
    found = statements(script)
    code = "\n".join([shebang, *(text for _, text in found)])
    if _CHECKS_PIPES.search(code):
        return None
    stops = bool(_EXITS_ON_ERROR.search(code) or _SHEBANG_OPTION_E.match(shebang))
    for index, (number, text) in enumerate(found):
        if "|" not in text:
            continue
        later = (it for _, it in found[index + 1 :] if not _PASSES_STATUS_ON.fullmatch(it.strip()))
        following = next(later, None)
        use = Use(is_checked=following is None or "$?" in following)
        pipelines = parse(text.replace("\n", " "), is_bash=True)
        for pipe in _hiding_pipes(pipelines, use, exits_on_error=stops):
            if pipe.is_worth_warning:
                line = number + text.count("\n", 0, 0 if pipe.use.is_quoted else pipe.last.start)
                return HiddenFailure(line, _cause(pipe), _advice(pipe, has_pipefail=has_pipefail))
    return None


def hidden_in_quotes(line: str) -> HiddenFailure | None:
    """Return a pipe that the conversion of a crontab line cannot reach, as in `su -c "a | b"`."""
    if _CHECKS_PIPES.search(line):
        return None
    for command in all_commands(parse(line, is_bash=True)):
        if command.parts or inner_code(command):
            continue
        for pipe in _pipes_within(command, Use(is_checked=True), exits_on_error=False):
            return HiddenFailure(2, _cause(pipe), _advice(pipe, has_pipefail=False))
    return None


def _may_have_pipe(script: str) -> bool:
    # After a backslash, `||` is a literal bar and a pipe.
    return "\\|" in script or "|" in script.replace("||", "")


def _cause(pipe: Pipe) -> str:
    name = unwrapped(pipe.last).program.rpartition("/")[2][:_NAME_MAX]
    if _is_check(pipe.last):
        return f"the run fails if `| {name}` finds nothing, and ignores the command before it"
    return f"if the command before `| {name}` fails, the run can still succeed"


def _advice(pipe: Pipe, *, has_pipefail: bool) -> str:
    if _is_check(pipe.last):
        return f"{_TO_FILE}, and search that in an `if`"
    if pipe.is_cut_short:  # with pipefail, a healthy run would fail
        return _TO_FILE
    options = "set -o pipefail" if pipe.use.is_checked else "set -e; set -o pipefail"
    if pipe.use.is_quoted:
        advice = f"{_TO_FILE}, or run the quoted code in bash, with `{options}`"
    elif has_pipefail:
        advice = f"Put `{options};` before it"
    else:  # Debian 12's sh exits at `set -o pipefail`, and an image may have no bash
        advice = f"{_TO_FILE}, or use `#!/bin/bash` and `{options}`"
    if any(map(is_grep, pipe.pipeline.commands)):
        return f"{advice}. With pipefail, write grep as `{{ grep … || [ $? = 1 ]; }}`"
    return advice


def _hiding_pipes(
    pipelines: Sequence[Pipeline], use: Use, *, exits_on_error: bool
) -> Iterator[Pipe]:
    """Yield the pipes of a list, and of the blocks in it, that hide a failure which matters."""
    for index, it in enumerate(pipelines):
        rest = pipelines[index:]
        is_in_background = next((each.then for each in rest if each.then in ";&"), "") == "&"
        if it.is_negated or is_in_background:
            continue
        own = use if len(rest) == 1 else _use_before(it, rest[1], use)
        own = own._replace(is_checked=own.is_checked or exits_on_error)
        work = _first_work(it)
        if work is not None and _hides_failure(rest, own, is_last_list=use.is_checked):
            yield Pipe(it, work, own)
        for command in it.commands:
            yield from _pipes_within(command, own, exits_on_error=exits_on_error)


def _use_before(pipeline: Pipeline, following: Pipeline, of_list: Use) -> Use:
    reads_status = any(
        "$?" in it.text or "$?" in "".join(it.assignments) for it in following.commands
    )
    return Use(pipeline.then != ";" or reads_status, is_quoted=of_list.is_quoted)


def _hides_failure(rest: Sequence[Pipeline], use: Use, *, is_last_list: bool) -> bool:
    """Judge the first pipeline, whose work is not its last program."""
    pipeline = rest[0]
    last = rest[0].commands[-1]
    if _is_check(last):
        # `work | grep -q OK` asks for grep's result, but `… | grep -q ERROR && alert` does not.
        return is_last_list and len(rest) > 1 and is_chain(rest, "&&")
    if pipeline.then == "||" and rest[1].commands[0].text in ("true", ":"):
        return is_grep(last)  # there, it is meant only for grep's empty result
    if is_last_list and any(map(is_work, pipeline.commands[:-1])):  # as in `work | tee LOG; next`
        return True
    return use.is_checked or _overwrites_file(last) or _processes_data(last)


def _pipes_within(command: Command, use: Use, *, exits_on_error: bool) -> Iterator[Pipe]:
    for body in command.bodies:
        yield from _hiding_pipes(body, use, exits_on_error=exits_on_error)
    if _RUNS_CODE.search(command.text):
        with suppress(ValueError):  # quotes within `$( )` can confuse shlex
            code = parse(shlex.split(command.words[-1])[0], is_bash=True)
            yield from _hiding_pipes(
                code, Use(use.is_checked, is_quoted=True), exits_on_error=False
            )


def _first_work(pipeline: Pipeline) -> int | None:
    for index, it in enumerate(pipeline.commands[:-1]):
        if is_work(it) or reads_file(it):
            return index
    return None


def _is_check(command: Command) -> bool:
    """Whether a grep is there for its exit status. A count that is stored is the line's product."""
    is_count = programs.prints_count(command) and not command.uses_files
    return is_count or programs.is_check(command)


def _processes_data(command: Command) -> bool:
    """Whether it would take an incomplete input for the whole, as a backup program does."""
    is_unknown = command.parts or "$" in command.program
    return not is_unknown and is_work(command) and command.program not in PASSES_MESSAGES


def _overwrites_file(command: Command) -> bool:
    return any(to in (">", "1>", ">|") and it[:5] != "/dev/" for to, it in command.redirections)
