"""Gives a crontab line the result of its work, whatever follows that work.

The line runs the same commands, with the same input, output and `$?`. Each command also reports
through a descriptor that no program inherits, and a second shell turns the reports into the result:

1. The exit code of the first work that has failed.
2. The line's own exit code, unless a false guard, an empty search or a ping explains it.
3. "Nothing to do", if a lock was held or none of the work ran.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Final, Literal, NamedTuple

from croncord.text.exit_status.guards import (
    NOTHING_TO_DO,
    checks_work,
    ends_in_failure,
    false_codes,
    is_deliberate_failure,
    is_guard,
    lock_position,
)
from croncord.text.exit_status.programs import (
    PASSES_MESSAGES,
    PREPARATIONS,
    empty_result_code,
    is_chain,
    is_check,
    is_setup,
    is_work,
    may_find_nothing,
    reads_file,
    reads_status,
)
from croncord.text.shell_lines import SHELLS
from croncord.text.shell_parser import Command, Insertions, Pipeline, inner_code, parse

_DEPENDS_ON_SHELL: Final = re.compile(r"\$\{?(?:_\b|(?i:pipestatus))|\bpkill\b[^;&|]* -\w*f")
"""Reports would change these variables, and `pkill -f` ends the shell that shows the line."""
_WRITES_TWICE_IN_ZSH: Final = re.compile(r">(?!&1)[^|;]*\|(?!\|)")
"""`work >FILE | next` writes to both, but not within braces."""
_DESCRIPTOR: Final = re.compile(r"\d(?=[<>])|(?<=[<>]&)\d|(?<=/fd/)\d")
_LISTS_PROCESSES: Final = re.compile(r"\b(?:pgrep|ps)\s")
_DELIBERATE_SUCCESS: Final = ("true", ":", "exit 0")
_CONTROL: Final = ("exit", "break", "continue", "return", "trap", "wait", "true", ":", "function")

_Word = Literal["none", "ran", "empty", "false", "held", "exit", "doubt", "failed"]


class _Report(NamedTuple):
    """What a command reports, depending on its exit code. `_COLLECT` defines the words."""

    success: _Word
    failure: _Word
    expected_codes: tuple[int, ...] = ()
    expected: _Word = "none"

    def __str__(self) -> str:
        codes = ",".join(map(str, self.expected_codes))
        return f"croncord_report {self.success} {self.failure} ,{codes}, {self.expected}"


_WORK: Final = _Report("ran", "failed")
_JUDGED_WORK: Final = _Report("ran", "ran")
_CONDITION: Final = _Report("ran", "none")
_ACCESSORY: Final = _Report("none", "failed")
_SETUP: Final = _Report("none", "doubt")
_HARMLESS: Final = _Report("none", "false")
_SILENT: Final = _Report("none", "none")

# It has no single quotes, because `sh -c '…'` needs its own copy. A command whose reader is gone has
# not failed; the writing end of such a pipe is "readable". A held lock keeps its usual `$?`.
_DEFINITION: Final = """croncord_report() {{ set -- $? "$@"; case $4 in \
*,$1,*) echo $5 $1 >&{fd}; [ $5 != held ] || return 1 ;; \
*) if [ $1 = 0 ] || [ $2 = $3 ] || {{ [ -p /dev/stdout ] && {{ [ $1 = 141 ] || \
/bin/bash -pc "read -t 0 <&1"; }} 2>/dev/null; }}; \
then echo $2 $1 >&{fd}; else echo $3 $1 >&{fd}; fi ;; esac; return $1; }}; """
_COLLECT: Final = """\
{{ {{ {shell} -c 'eval "unset CRONCORD_LINE; $CRONCORD_LINE"'; echo end $? >&{fd}; }} \
{fd}>&1 >&{output} {output}>&- | {{
  failed= doubt= explained= held= ran={ran}
  while read -r word code && [ $word != end ]; do
    case $word in
      ran) ran=1 explained= ;;
      empty) ran=1 explained=$code ;;
      false) explained=$code ;;
      held) held=1 explained=1 ;;
      exit) explained= ;;
      doubt) [ $code = "$explained" ] || doubt=${{doubt:-$code}} ;;
      failed) failed=${{failed:-$code}} ;;
    esac
  done
  [ -z "$failed" ] || exit $failed
  [ "${{code:=1}}" = 0 ] || [ $code = "$explained" ] || exit $code
  [ -z "$held" ] || exit {nothing}
  [ -n "$ran" ] || exit ${{doubt:-{nothing}}}
}}; }} {output}>&1"""


class Host(NamedTuple):
    """What the conversion needs to know about the place where the line runs."""

    shell_name: str
    """The program behind the line's shell, such as `dash` for /bin/sh."""
    has_flock: bool
    """Whether its flock is that of util-linux, which accepts `-E`."""


class _Place(NamedTuple):
    """The position of a list in its line."""

    work: _Report = _WORK
    is_followed: bool = False
    """Whether its status at most decides what runs next."""


def line_arguments(line: str, shell: str, host: Host) -> list[str]:
    """Return the arguments of the process that runs the line."""
    pipelines = _parsed(line, host.shell_name)
    free = [it for it in "9876543" if it not in _DESCRIPTOR.findall(line)]
    if _has_own_result(pipelines) or len(free) < 2:
        return [shell, "-c", line]
    reports = _Reports(line, pipelines, free[0], has_flock=host.has_flock)
    reports.add_code(pipelines, _Place())
    collect = _COLLECT.format(
        shell=shlex.quote(shell),
        fd=free[0],
        output=free[1],
        ran="" if reports.can_be_idle else 1,
        nothing=NOTHING_TO_DO,
    )
    variable = f"export CRONCORD_LINE={shlex.quote(reports.insertions.into(line))}"
    run = shlex.join(["/bin/sh", "-c", collect])
    # As under cron, at most one process shows the line, for programs that count themselves with
    # `pgrep -f`. Bash gives its process to a plain last command, which then finds none.
    last, *others = pipelines[-1].commands
    is_replaced = host.shell_name == "bash" and not (others or last.parts or last.redirections)
    if is_replaced and not _LISTS_PROCESSES.search(line):
        return ["/bin/sh", "-c", f"{variable}; exec {run}"]
    return ["/bin/sh", "-c", f"{variable}; {run}; exit"]


def can_differ(line: str, shell: str) -> bool:
    """Whether the result of the line's work can differ from the shell's exit code."""
    return not _has_own_result(_parsed(line, shell.rpartition("/")[2]))


def is_readable(line: str, shell: str) -> bool:
    """Whether the conversion can see the line's commands. Otherwise, the shell's exit code decides."""
    return bool(_parsed(line, shell.rpartition("/")[2]))


def _parsed(line: str, shell_name: str) -> list[Pipeline]:
    if shell_name not in (*SHELLS, "busybox") or _DEPENDS_ON_SHELL.search(line):
        return []
    if shell_name == "zsh" and _WRITES_TWICE_IN_ZSH.search(line):
        return []
    return parse(line, is_bash=shell_name != "dash")


def _has_own_result(pipelines: Sequence[Pipeline]) -> bool:
    """Whether it is a chain such as `cd DIR && work`, which needs no reports."""
    if pipelines and not is_chain(pipelines, "&&"):
        return len(pipelines) == 1  # `daemon &`
    for pipeline in pipelines:
        first, *others = pipeline.commands
        if others or first.parts or is_guard(first) or lock_position(first):
            return False
        if empty_result_code(first, is_output_used=False) or not _has_own_result(inner_code(first)):
            return False
    return True


def _commands(pipelines: Sequence[Pipeline]) -> Iterator[Command]:
    for command in (it for each in pipelines for it in each.commands):
        yield command
        for part in (*command.parts, inner_code(command)):
            yield from _commands(part)


def _queries(pipelines: Sequence[Pipeline]) -> Iterator[Command]:
    """Yield the tools that only feed a pipe, such as `df` in `df | mail root`."""
    for pipeline in pipelines:
        yield from (it for it in pipeline.commands[:-1] if not is_work(it))
        for command in pipeline.commands:
            for part in (*command.parts, inner_code(command)):
                yield from _queries(part)


def _is_simple(command: Command) -> bool:
    return not command.parts and not inner_code(command)


def _is_control(command: Command) -> bool:
    return command.program in _CONTROL or command.words == ["exec"]


def _is_action(command: Command) -> bool:
    """Whether it is more than a guard or a setting, although it may only print."""
    return not (is_guard(command) or is_setup(command) or _is_control(command))


def _work_of(pipelines: Sequence[Pipeline]) -> list[Command]:
    """Return the commands of which one has to run, or else the line has done nothing."""
    queries = {it.start for it in _queries(pipelines)}
    actions = [
        it
        for it in _commands(pipelines)
        if _is_simple(it) and _is_action(it) and it.start not in queries
    ]
    work = [it for it in actions if is_work(it) and not (_is_message(it) or may_find_nothing(it))]
    if not work:  # in `[ -f a ] && echo found`, the message is all that there is to do
        return actions
    return [*(it for it in work[:-1] if it.program not in PREPARATIONS), work[-1]]


def _is_message(command: Command) -> bool:
    return command.program in PASSES_MESSAGES or reads_status(command)


class _Reports:
    def __init__(self, line: str, pipelines: list[Pipeline], fd: str, *, has_flock: bool) -> None:
        self.insertions = Insertions()
        self._line = line
        self._fd = fd
        self._has_flock = has_flock
        self._work = {it.start for it in _work_of(pipelines)}
        # `[ -f a ] || { mail root; exit 1; }` is a check, and not reaching its end is a success.
        is_check_line = ends_in_failure(pipelines) and not _is_or_exit(pipelines)
        self.can_be_idle = bool(self._work) and not is_check_line

    def add_code(self, pipelines: Sequence[Pipeline], place: _Place) -> None:
        """Add the reports to all the code of one shell."""
        self.insertions.add(pipelines[0].start, _DEFINITION.format(fd=self._fd))
        self._add_list(pipelines, place)

    def _add_list(self, pipelines: Sequence[Pipeline], place: _Place) -> None:
        for index, pipeline in enumerate(pipelines):
            rest = pipelines[index:]
            if next((it.then for it in rest if it.then in (";", "&")), "") == "&":
                self._add_background(pipelines, index)
                continue
            if _gives_up_on_lock(pipelines, index):
                continue
            is_followed = len(rest) > 1 and not checks_work(pipelines, index)
            own = _Place(self._work_report(rest, place.work), place.is_followed or is_followed)
            if pipeline.is_negated:
                self._add_negated(pipeline, own)
            else:
                self._add_pipeline(pipeline, own)

    def _add_background(self, pipelines: Sequence[Pipeline], index: int) -> None:
        """Nothing waits for its result, so to start it is all the work."""
        if index == 0 or pipelines[index - 1].then in (";", "&"):
            self.insertions.add(pipelines[index].start, f"{_JUDGED_WORK} && :; ")
        for command in pipelines[index].commands:
            self.insertions.add(command.end, f" {self._fd}>&-")

    def _add_negated(self, pipeline: Pipeline, place: _Place) -> None:
        inner = _Place(_CONDITION, is_followed=True)
        if pipeline.then == ";" and place.is_followed:  # a report would end a shell with `set -e`
            self._add_pipeline(pipeline, inner)
            return
        report = _HARMLESS if place.is_followed else _ACCESSORY
        with self._reported(pipeline.start, pipeline.end, report):
            self._add_pipeline(pipeline, inner)

    def _work_report(self, rest: Sequence[Pipeline], of_list: _Report) -> _Report:
        if of_list == _WORK and len(rest) > 1 and self._is_judged(rest[0], rest[1:]):
            return _JUDGED_WORK
        return of_list

    def _is_judged(self, pipeline: Pipeline, later: Sequence[Pipeline]) -> bool:
        """Whether the line itself says what a failure of the pipeline means."""
        following = later[0].commands[0]
        if reads_status(following) and is_guard(following):  # `work || [ $? = 24 ]`
            is_success = later[0].then == "&&" and later[1].commands[0].text in _DELIBERATE_SUCCESS
            return len(later) == 1 or is_success
        if reads_status(following) and not following.words:  # `work; code=$?; …; exit $code`
            return later[-1].commands[0].text.startswith("exit $")
        if pipeline.then != "||":
            return False
        if following.text in _DELIBERATE_SUCCESS:  # after a search, it is meant only for that
            return not empty_result_code(pipeline.commands[-1], is_output_used=True)
        own_text = self._line[pipeline.start : pipeline.end]
        return any(self._line[it.start : it.end] == own_text for it in _commands(later))  # a retry

    def _add_pipeline(self, pipeline: Pipeline, place: _Place) -> None:
        for command in pipeline.commands:
            if _is_control(command) or command.program == "exec":
                self._add_control(command, place)
            elif command.parts:
                for condition in command.conditions:
                    self._add_list(condition, _Place(_CONDITION, is_followed=True))
                for body in command.bodies:
                    self._add_list(body, place)
            else:
                self._add_simple(command, self._report(command, pipeline, place), place)

    def _add_control(self, command: Command, place: _Place) -> None:
        """Report before a command that ends the shell."""
        if command.words[1:] in ([], ["$?"]) or command.program not in ("exec", "exit"):
            return
        after = "; }"
        if command.program == "exec":
            before = f"{_JUDGED_WORK} && :"
            after = f" {self._fd}>&-; }}"
        elif is_deliberate_failure(command) and place.work == _WORK:
            before = f"echo failed {command.words[1]} >&{self._fd}"
        else:
            before = f"{_Report('exit', 'exit')} && :"
        self.insertions.add(command.start, f"{{ {before}; ")
        self.insertions.add(command.end, after)

    def _report(self, command: Command, pipeline: Pipeline, place: _Place) -> _Report:
        position = next(i for i, it in enumerate(pipeline.commands) if it is command)
        is_writer = command is not pipeline.commands[-1]
        follows_work = any(map(is_work, pipeline.commands[:position]))
        empty = empty_result_code(command, is_output_used=is_writer or follows_work)
        if not empty and (is_guard(command) or is_check(command)):
            if not place.is_followed and not is_writer:
                return _ACCESSORY  # the line's last word, as in `work | grep -q OK`
            return _Report("none", "none", false_codes(command.as_pipeline()) or (1,), "false")
        if command.start in self._work:
            return place.work._replace(expected_codes=(empty,) if empty else (), expected="empty")
        is_needed = follows_work or (is_writer and reads_file(command))
        report = _report_beside_work(command, place, is_needed=is_needed)
        return report._replace(expected_codes=(empty,) if empty else (), expected="false")

    def _add_simple(self, command: Command, report: _Report, place: _Place) -> None:
        lock = lock_position(command) if self._has_flock else None
        if lock:
            report = report._replace(expected_codes=(NOTHING_TO_DO,), expected="held")
        end = command.end
        if 1 in report.expected_codes and command.uses_files and command.has_redirections_last:
            end = command.word_ends[-1]  # in bash, a log that cannot be opened has that code too
        with self._reported(command.start, end, report):
            if lock:
                self.insertions.add(lock, f" -E {NOTHING_TO_DO}")
            if code := inner_code(command):
                with self.insertions.within(quote=command.words[-1][0]):
                    self.add_code(code, place)
            else:
                self.insertions.add(end, f" {self._fd}>&-")

    def _reported(self, start: int, end: int, report: _Report) -> AbstractContextManager[None]:
        # With `;` in place of `&&` and `||`, `set -e` would end the shell before the report.
        return self.insertions.around(start, "{ ", end, f" && {report} || {report}; }}")


def _report_beside_work(command: Command, place: _Place, *, is_needed: bool) -> _Report:
    """`is_needed`: it supplies the work's input, or processes its output."""
    counts = place.work == _WORK
    if command.program == "cd" and counts:  # what follows would run in the wrong directory
        return _ACCESSORY
    if is_setup(command) or inner_code(command):
        return _SETUP
    if reads_status(command):
        return _HARMLESS
    if counts and (is_needed or command.program in (*PASSES_MESSAGES, "false")):
        return _ACCESSORY
    return _SILENT


def _is_or_exit(pipelines: Sequence[Pipeline]) -> bool:
    """Whether they end like `work || exit 1`, which only passes a failure on."""
    if len(pipelines) == 1 or pipelines[-2].then != "||":
        return False
    return not false_codes(pipelines[-2])


def _gives_up_on_lock(pipelines: Sequence[Pipeline], index: int) -> bool:
    """Whether it is the `exit 1` in `flock -n 9 || exit 1`, which is no deliberate failure."""
    if index == 0 or pipelines[index].commands[0].program != "exit":
        return False
    before = pipelines[index - 1]
    return before.then == "||" and before.commands[0].program == "flock"
