"""Makes a script without a shebang stop at its first failed command, also inside a pipe.

The shell does that with `-e` and `pipefail`. These options also take some healthy commands for
failed ones, so the script gets insertions around those. Every line keeps its number, and a loop
without such commands runs as it is.

- `dump | head`: a writer that ends because its reader has ended has not failed.
- `grep`: a search that finds nothing lets the script go on.
- `status | grep -q down`: only the search counts.
- `work; code=$?`: the script judges the command itself. So does a loop that waits for an answer.
- `[ -f a ] && work` at the end of a loop, subshell or function is a condition, as with `if`.
- `((count++))` and `. ~/.profile` have their status by accident.
- `rm *.tmp 2>/dev/null`: the script expects that complaint.

Other insertions expose the failures that the options miss: in `cp a b && next`, in
`local a=$(work)`, and in `work & wait`. After `cp a b || echo failed`, the script goes on as it
asks to, and fails at its end.

Code that the parser does not reach, as in `eval` or in a sourced file, gets only the options.
"""

import re
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from enum import Enum, auto
from itertools import chain, takewhile
from typing import Final

from croncord.text.error_line import STOPPED
from croncord.text.exit_status.guards import announces_failure, false_codes, is_alarm, is_guard
from croncord.text.exit_status.programs import (
    empty_result_code,
    is_chain,
    is_check,
    is_grep,
    is_never_a_test,
    is_setup,
    may_find_nothing,
    optional_pattern,
    reads_all_input,
    reads_status,
)
from croncord.text.shell_parser import (
    LOOPS,
    Command,
    Insertions,
    Pipeline,
    all_commands,
    parse_script,
)

_FIND_BASH: Final = (
    'command trap - ERR 2>/dev/null || ! command -v bash >/dev/null || exec bash -O xpg_echo "$0"; '
)
"""An image's sh can be dash, which knows neither a pipe's failure nor its line."""
_NAME_LINE: Final = (
    'trap \'set -- $? "$@"; case $-/${BASH_SUBSHELL-} in *e*/0) '
    f'echo "${{BASH_SOURCE##*/}}: line $LINENO: {STOPPED} $1" >&2; esac; shift\' ERR'
)
_WRITER: Final = (
    "{ trap '{ [ $? = 141 ] || { [ -p /dev/stdout ] && read -t 0 <&1; }; } 2>/dev/null "
    "&& exit 0' EXIT; "
)
"""The writing end of a pipe is "readable" once its reader is gone. 141 is for dash, without `-t`."""
_NOTE_JOB: Final = ' croncord_jobs="${croncord_jobs-} ${BASH_SUBSHELL-}:$!";'
_WAIT_FOR_JOBS: Final = (
    "{ croncord_code=0; for croncord_job in ${croncord_jobs-}; do "
    '[ "${croncord_job%:*}" != "${BASH_SUBSHELL-}" ] || wait ${croncord_job#*:} || croncord_code=$?; '
    "done; croncord_jobs=; COMMAND; (exit $croncord_code); }"
)
_NOTE_FAILURE: Final = " || { croncord_failed=$?; (exit $croncord_failed); }; }"
_EXIT_IF_NOTED: Final = "\nexit $(($? ? $? : ${croncord_failed:-0}))\n"
_ENDS_JOBS: Final = ("kill", "pkill", "killall", "disown")
_ENDED_BY_KILL: Final = 143
_DECLARATION: Final = re.compile(r"(?:local|export|declare) (\w+)=\"?(?:\$\((?!\()|`).*", re.DOTALL)
_LEAVES: Final = ("break", "continue", "exit", "return", "")
"""After `&&`, these show that a failure was foreseen, as in a loop of retries. So does a flag."""
_HERE: Final = "COMMAND"
_CHANGES_NUMBER: Final = re.compile(r"\+\+|--|(?<![=!<>])=(?!=)")
_OPTION_E: Final = re.compile(r"set .*?(?<!\S)([-+])(?:[a-z]*e[a-z]*|o errexit)(?: .*)?")
_TAKES_STATUS: Final = ("", "exit", "return", "local", "declare", "export", "if", "case")


class _Use(Enum):
    """What a shell without options does with an exit status."""

    IGNORED = auto()
    TESTED = auto()
    RESULT = auto()


def strict_script(script: str, *, is_bash: bool) -> str:
    """Return the code to run. Without `is_bash`, it suits any /bin/sh."""
    pipelines, is_whole = parse_script(script)
    if is_whole and _is_one_command(pipelines):
        return script
    commands = [*all_commands(pipelines)]
    rewriter = _Rewriter(script, commands, functions={})
    rewriter.add_list(pipelines, _Use.RESULT)
    if functions := rewriter.function_uses():  # they are known only after a first pass
        rewriter = _Rewriter(script, commands, functions)
        rewriter.add_list(pipelines, _Use.RESULT)
    ending = _EXIT_IF_NOTED if rewriter.notes_failures and is_whole else ""
    return _options(commands, is_bash=is_bash) + rewriter.insertions.into(script) + ending


def can_stop_early(script: str) -> bool:
    """Whether the script's result can differ from that in a shell without options."""
    pipelines, is_whole = parse_script(script)
    if not is_whole:
        return True
    if not pipelines or _is_one_command(pipelines):
        return False
    if not is_chain(pipelines, "&&") and not is_chain(pipelines, "||"):
        return True
    has_message = is_alarm(pipelines) or announces_failure(pipelines[-1:])
    return has_message or not all(_is_one_command([it]) for it in pipelines)


def _is_one_command(pipelines: list[Pipeline]) -> bool:
    commands = [it for each in pipelines for it in each.commands]
    if len(commands) != 1:
        return False
    only = commands[0]
    is_assignment = not only.words and only.substitutions
    return not (only.parts or is_assignment or only.program in ("eval", ".", "source"))


def _options(commands: Sequence[Command], *, is_bash: bool) -> str:
    of_bash = "shopt -s inherit_errexit; "
    # The script's own trap would be inherited too, and report the healthy commands in subshells.
    if not any(it.program == "trap" and "ERR" in it.words for it in commands):
        of_bash += f"set -E; {_NAME_LINE}; "
    if is_bash:
        return f"set -e -o pipefail; {of_bash}"
    pipefail = "command set -o pipefail 2>/dev/null; "
    return f'{_FIND_BASH}{pipefail}set -e; if [ -n "${{BASH_VERSION-}}" ]; then {of_bash}fi; '


class _Rewriter:
    def __init__(
        self, script: str, commands: Sequence[Command], functions: dict[str, _Use]
    ) -> None:
        """`functions` has those whose status is known not to be tested."""
        self.insertions = Insertions()
        self.notes_failures = False
        self._script = script
        self._commands = commands
        self._functions = functions
        self._uses: dict[str, set[_Use]] = defaultdict(set)
        """By program or function."""
        settings = [it for it in commands if it.program == "set"]
        # A script that has chosen these options was written for their usual meaning.
        self._has_pipefail = any("pipefail" in it.words for it in settings)
        self._has_option_e = next(filter(None, map(_option_e, settings)), "") == "-"
        self._has_kill = any(it.program in _ENDS_JOBS for it in commands)
        waits = {len(it.words) for it in commands if it.program == "wait"}
        self._collects_jobs = waits == {1} and not self._has_kill

    def function_uses(self) -> dict[str, _Use]:
        """Return the functions whose status nothing tests."""
        found = {}
        for definition in (it for it in self._commands if it.program == "function" and it.parts):
            uses = self._uses[definition.words[1]]
            if uses and _Use.TESTED not in uses:
                found[definition.words[1]] = _Use.RESULT if _Use.RESULT in uses else _Use.IGNORED
        return found

    def add_list(self, pipelines: Sequence[Pipeline], use: _Use, *, is_read: bool = False) -> None:
        """`is_read`: the output goes to a pipe or a variable."""
        start = 0
        for end, last in enumerate(pipelines, start=1):
            if last.then in ("&&", "||"):
                continue
            statement = pipelines[start:end]
            start = end
            if last.then == "&":
                self._add_statement(statement, _Use.RESULT)
                if self._collects_jobs:
                    self.insertions.add(self._script.index("&", last.end) + 1, _NOTE_JOB)
            elif end == len(pipelines):
                self._add_last_statement(statement, use, is_read=is_read)
            elif self._judges(pipelines[end]) or self._is_probe(last, pipelines[end : end + 2]):
                self._add_judged(statement, pipelines[end])
            elif any(map(reads_status, pipelines[end].commands)):
                self._add_statement(statement, _Use.RESULT)
            else:
                self._add_statement(statement, _Use.IGNORED, is_read=is_read)

    def _add_last_statement(
        self, statement: Sequence[Pipeline], use: _Use, *, is_read: bool
    ) -> None:
        """Keep the status of a false guard from becoming that of the list."""
        guards = [*takewhile(false_codes, statement[:-1])]
        # `[ $used -gt 90 ] && echo full` is healthy if it is false, unlike `[ -s dump ] && echo OK`.
        is_healthy = use is _Use.RESULT and is_alarm(statement[len(guards) :])
        is_irrelevant = use is _Use.IGNORED or is_healthy
        if not (guards and is_irrelevant and is_chain(statement, "&&")):
            self._add_statement(statement, use, is_read=is_read)
            return
        with self.insertions.around(guards[0].start, "if ", statement[-1].end, "; fi"):
            for guard in guards:
                self._add_pipeline(guard, _Use.TESTED)
            self.insertions.add(guards[-1].end, "; then :")
            self._add_statement(statement[len(guards) :], use, is_read=is_read)

    def _add_statement(
        self, statement: Sequence[Pipeline], use: _Use, *, is_read: bool = False
    ) -> None:
        """Add pipelines that `&&` and `||` connect."""
        *earlier, last = statement
        if len(earlier) == 1 and earlier[0].then == "||" and use is not _Use.TESTED:
            self._add_tested(earlier[0], handler=[] if earlier[0].is_negated else [last])
            self._add_pipeline(last, _Use.TESTED if last.is_negated else use, is_read=is_read)
            return
        is_foreseen = any(it.program in _LEAVES for it in all_commands([last]))
        is_sequence = use is _Use.IGNORED and is_chain(statement, "&&") and not is_foreseen
        for pipeline in earlier:
            if is_sequence and not pipeline.is_negated and _is_step(pipeline):
                self._add_pipeline(pipeline, _Use.RESULT)
                self.insertions.add(pipeline.end, "; [ $? = 0 ]")  # the options now apply to it
            else:
                self._add_pipeline(pipeline, _Use.TESTED)
        self._add_pipeline(last, _Use.TESTED if last.is_negated else use, is_read=is_read)

    def _add_tested(self, pipeline: Pipeline, handler: Sequence[Pipeline]) -> None:
        """Note a failure of the commands if the `handler`, which then runs, only announces it."""
        if not (_is_step(pipeline) and announces_failure(handler)) or self._has_option_e:
            self._add_pipeline(pipeline, _Use.TESTED)
            return
        self.notes_failures = True
        with self.insertions.around(pipeline.commands[0].start, "{ ", pipeline.end, _NOTE_FAILURE):
            self._add_pipeline(pipeline, _Use.TESTED)

    def _judges(self, pipeline: Pipeline) -> bool:
        """Whether it stores or tests the previous exit status. To print that is no judgment."""
        first = pipeline.commands[0]
        if self._has_option_e or (first.program not in _TAKES_STATUS and not is_guard(first)):
            return False
        if first.program == "if":
            return self._judges(first.parts[0][0])
        if first.program == "case":
            return reads_status(Command(words=self._script[first.start : first.end].split()[1:2]))
        return reads_status(first)

    def _is_probe(self, pipeline: Pipeline, following: Sequence[Pipeline]) -> bool:
        """Whether it stores an answer that the script tests next, for a retry or an HTTP status."""
        assignment = pipeline.commands[0]
        if self._has_option_e or assignment.words or not assignment.substitutions:
            return False
        test = following[0].commands[0]
        if not (is_guard(test) or test.program in ("if", "case")):
            return False
        name, _, value = "".join(assignment.assignments[:1]).partition("=")
        first_line = self._script[test.start : test.end].partition("\n")[0]
        if not re.search(rf"\$\{{?{re.escape(name)}\b", first_line):
            return False
        return "%{http_code}" in value or any(
            it.program == "break" for it in all_commands([*following])
        )

    def _add_judged(self, statement: Sequence[Pipeline], judge: Pipeline) -> None:
        last = statement[-1]
        text = self._script[judge.start : judge.end].partition("\n")[0]
        if "PIPESTATUS" in text and "$?" not in text:  # `:` would replace PIPESTATUS
            self.insertions.add(last.commands[0].start, "! ")
            return
        self._add_statement(statement, _Use.TESTED)
        self.insertions.add(last.end, " && :")

    def _add_pipeline(self, pipeline: Pipeline, use: _Use, *, is_read: bool = False) -> None:
        *writers, last = pipeline.commands
        is_tested_search = use is _Use.TESTED and is_grep(last) and not last.uses_files
        for index, writer in enumerate(writers, start=1):
            if self._has_pipefail:
                self._add_command(writer, _Use.RESULT)
            elif is_tested_search or is_check(last):
                with self.insertions.around(writer.start, "{ ", writer.end, " || :; }"):
                    self._add_command(writer, _Use.TESTED)
            elif all(map(reads_all_input, pipeline.commands[index:])):  # that saves a process
                self._add_command(writer, _Use.IGNORED, is_read=True)
            else:
                with self.insertions.around(writer.start, _WRITER, writer.end, "; }"):
                    self._add_command(writer, _Use.IGNORED, is_read=True)
        self._add_command(last, use, is_read=is_read)

    def _add_command(self, command: Command, use: _Use, *, is_read: bool = False) -> None:
        self._uses[command.program].add(use)
        with ExitStack() as stack:
            if command.parts:
                self._add_block(command, use, is_read=is_read)
            elif template := self._template(command, use, is_read=is_read):
                before, after = template.split(_HERE, 1)
                # A failed redirection has the exit code 1 too, so it stays outside the braces.
                is_separable = (
                    command.words and command.uses_files and command.has_redirections_last
                )
                end = command.word_ends[-1] if is_separable else command.end
                stack.enter_context(self.insertions.around(command.start, before, end, after))
            self._add_substitutions(command, use)
        if not command.parts:
            for word in command.words[1:]:  # a function can be passed on, as in `retry is_up`
                self._uses[word.strip("'\"")].add(_Use.TESTED)

    def _template(self, command: Command, use: _Use, *, is_read: bool) -> str:
        """Return the code around a simple command, with `_HERE` for it; empty for none."""
        if (sign := _option_e(command)) and not self._has_pipefail:
            return f"{{ {_HERE}; command set {sign}o pipefail 2>/dev/null || :; }}"
        if command.program == "wait" and self._collects_jobs:
            return _WAIT_FOR_JOBS
        if use is not _Use.IGNORED or (self._has_option_e and not is_read):
            return ""
        return self._tolerance(command, is_read=is_read)

    def _tolerance(self, command: Command, *, is_read: bool) -> str:
        """Return the template for a command that can be healthy with a nonzero exit code."""
        if may_find_nothing(command) and not self._has_option_e:
            return f"{{ {_HERE} || :; }}"
        if pattern := optional_pattern(command):
            return f'{{ {_HERE} || (set -- {pattern}; [ ! -e "$1" ]); }}'
        if command.words[:2] == ["git", "commit"]:  # it may have found nothing to commit
            return f"{{ {_HERE} || git diff --quiet HEAD; }}"
        if command.program == "((" and _CHANGES_NUMBER.search(command.text):
            return f"{{ {_HERE} || :; }}"
        if command.program in (".", "source") and is_setup(command):
            return (
                f"{{ croncord_options=$-; set +e; {_HERE} && :; "
                f"case $croncord_options in *e*) set -e; esac; test -r {command.words[1]}; }}"
            )
        code = _stored_search_code(command) or empty_result_code(command, is_output_used=is_read)
        if command.program == "wait" and self._has_kill:
            code = _ENDED_BY_KILL
        if code:
            return f"{{ {_HERE} || case $? in {code}) ;; *) (exit $?) ;; esac; }}"
        return ""

    def _add_block(self, block: Command, use: _Use, *, is_read: bool) -> None:
        if block.program == "function":
            use = self._functions.get(block.words[1], _Use.TESTED)
        elif block.program in LOOPS and use is _Use.RESULT:
            use = _Use.IGNORED  # that of every round but the last one
        if _is_plain_choice(block):
            [test], then, *otherwise = block.parts
            self._add_tested(test, handler=then if test.is_negated else [*chain(*otherwise)])
        else:
            for condition in block.conditions:
                self.add_list(condition, _Use.TESTED)
        for body in block.bodies:
            self.add_list(body, use, is_read=is_read)

    def _split_declaration(self, command: Command) -> bool:
        """Turn `local a=$(work)`, which ignores a failure, into `local a; a=$(work)`, if it is one."""
        found = command.substitutions and _DECLARATION.fullmatch(command.text)
        if not found or len(command.words) > 2 or command.redirections or self._has_option_e:
            return False
        name = found[1]
        if re.search(rf"\$\{{?{name}\b", command.words[1]):  # the new variable would hide the old
            return False
        self.insertions.add(command.start, "{ ")
        self.insertions.add(command.word_ends[0], f" {name};")
        self.insertions.add(command.end, "; }")
        return True

    def _add_substitutions(self, command: Command, use: _Use) -> None:
        is_assignment = not command.words or self._split_declaration(command)
        for start, pipelines in command.substitutions:
            if is_assignment:
                is_decided = self._has_option_e or _stored_search_code(command)
                is_used = is_decided and use is _Use.IGNORED
                self.add_list(pipelines, _Use.RESULT if is_used else use, is_read=True)
            elif any(it.words for it in all_commands(pipelines)):  # `$(<FILE)` must stay as it is
                # The shell ignores its status, so stopping would only cut its output short.
                self.insertions.add(start, "set +e; ")
                self.add_list(pipelines, _Use.RESULT)


def _is_plain_choice(block: Command) -> bool:
    """Whether it is an `if` with one test, and no round of retries that a success leaves."""
    if block.program != "if" or len(block.conditions) != 1 or len(block.parts[0]) != 1:
        return False
    branches = (it.commands[0] for body in block.bodies for it in body)
    return not any(it.program in _LEAVES for it in branches)


def _is_step(pipeline: Pipeline) -> bool:
    return any(map(is_never_a_test, pipeline.commands)) and not is_check(pipeline.commands[-1])


def _option_e(command: Command) -> str:
    """Return `-` for `set -e`, `+` for `set +e`, and nothing for any other command."""
    found = (
        command.program == "set" and "--" not in command.words and _OPTION_E.fullmatch(command.text)
    )
    return found[1] if found else ""


def _stored_search_code(command: Command) -> int | None:
    """Judge `count=$(grep -c …)` as a whole, which saves a process in a loop."""
    if command.words or len(command.substitutions) != 1:
        return None
    inner = [it for each in command.substitutions[0].pipelines for it in each.commands]
    if len(inner) != 1 or inner[0].redirections:
        return None
    return empty_result_code(inner[0], is_output_used=True)
