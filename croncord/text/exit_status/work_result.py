"""Rewrites a line so that it fails if any program of its last pipe does, from the work on.

The line runs the same commands with the same input and output. A program that SIGPIPE ends has not
failed, and neither has a grep that prints nothing. `set -o pipefail` would count both as failures,
and Debian 12's sh lacks it.

SIGPIPE is a failure only in the last program. The shell's own messages, such as "not found", can
differ. A line with `pipefail` changes only if its pipe ends in a grep that filters.
"""

import re
from typing import Final

from croncord.text.exit_status.guards import can_decline
from croncord.text.exit_status.pipes import (
    EXITS_ON_ERROR,
    Pipe,
    Use,
    bodies,
    hiding_pipes,
    is_grep,
    searches,
)
from croncord.text.shell_parser import Command, inner_code, parse

_SHELLS: Final = ("sh", "bash", "dash", "ash", "busybox")
"""In zsh, a redirection in a pipe means something else within parentheses."""
_SIGPIPE: Final = 141
_DEPENDS_ON_SHELL: Final = re.compile(r"PIPESTATUS|pipestatus|\$\{?_\b|\b(?:trap|pkill)\s")
_DESCRIPTOR: Final = re.compile(r"\d(?=[<>])|(?<=[<>]&)\d|(?<=/fd/)\d")


def with_work_result(line: str, shell: str) -> str | None:
    """Return None if no pipe hides a failure, or if a rewrite is not safe for all that do."""
    if shell not in _SHELLS:
        return None
    is_bash = shell == "bash"
    stops = bool(EXITS_ON_ERROR.search(line))
    use = Use(is_checked=True, is_result=True)
    pipes = [*hiding_pipes(parse(line, is_bash=is_bash), use, exits_on_error=stops)]
    if "pipefail" in line:  # only an empty result of grep is then still wrong
        pipes = [it._replace(work=0) for it in pipes if is_grep(it.last)]
    free = [it for it in "9876543" if it not in _DESCRIPTOR.findall(line)]
    if not pipes or len(free) < 2 or _DEPENDS_ON_SHELL.search(line):
        return None
    if not all(_is_safe(it, exits_on_error=stops) for it in pipes):
        return None
    for it in reversed(pipes):
        code = _for_bash(line, it) if is_bash else _for_any_sh(line, it, *free[:2])
        line = f"{line[: it.pipeline.start]}{code}{line[it.pipeline.end :]}"
    return line


def _is_safe(pipe: Pipe, *, exits_on_error: bool) -> bool:
    """Whether its status changes nothing but the result, and is not zero only after a failure.

    It is not if the status decides what runs next, if another command follows the pipe, if `head`
    can close it, or if a false test or a held lock would become a failure.
    """
    commands = pipe.pipeline.commands
    if not pipe.use.is_result or pipe.is_cut_short or commands[0].words[:1] == ["time"]:
        return False
    if exits_on_error and any(it.parts for it in commands):  # a tested block ignores `set -e`
        return False
    if not all(it.has_redirections_last for it in commands if _answers_with_1(it)):
        return False
    others = (it for it in commands[pipe.work :] if not _answers_with_1(it))
    return not any(map(_is_ambiguous, others))


def _answers_with_1(command: Command) -> bool:
    return command.program == "diff" or is_grep(command)


def _is_ambiguous(command: Command) -> bool:
    """Whether a healthy run can end with the status of a failure, as `flock -n LOCK work` can."""
    if command.program == "diff" or searches(command) or can_decline([command.as_pipeline()]):
        return True
    lists = [it for it in (*bodies(command), inner_code(command)) if it]
    return any(can_decline(it) or _is_ambiguous(it[-1].commands[-1]) for it in lists)


def _for_bash(line: str, pipe: Pipe) -> str:
    """Read PIPESTATUS. The `!` keeps `set -e` from ending the shell before that."""
    commands = pipe.pipeline.commands
    stages = [_bash_stage(line, it) for it in commands]
    checks = []
    for index in (len(commands) - 1, *range(pipe.work, len(commands) - 1)):
        codes = [0, 1] if _answers_with_1(commands[index]) else [0]
        if commands[index] is not pipe.last:
            codes.append(_SIGPIPE)
        status = f"${{codes[{index}]}}"
        checks.append(f"[[ {status} =~ ^({'|'.join(map(str, codes))})$ ]] || exit {status}")
    return (
        f'{{ ! {_joined(line, pipe, stages)}; codes=("${{PIPESTATUS[@]}}"); {"; ".join(checks)}; }}'
    )


def _bash_stage(line: str, command: Command) -> str:
    if not _answers_with_1(command) or not command.uses_files:
        return line[command.start : command.end]
    # A log that cannot be opened would have the status 1 too.
    program = command.word_ends[0] - len(command.words[0])
    end = command.word_ends[-1]
    run = f"{line[command.start : program]}exec {line[program:end]}"
    return f"{{ {{ {run}; }}{line[end : command.end]} || exit 2; }}"


def _for_any_sh(line: str, pipe: Pipe, output: str, codes: str) -> str:
    """Collect the failures through the descriptor `codes`, which no command inherits."""
    stages = []
    for index, it in enumerate(pipe.pipeline.commands):
        stage = f"( {_sh_stage(line, it)} ) {codes}>&-"
        is_reported = index >= pipe.work and it is not pipe.last
        stages.append(f"{{ {stage} || echo $? >&{codes}; }}" if is_reported else stage)
    run = f"codes=$(exec {codes}>&1 >&{output} {output}>&-; {_joined(line, pipe, stages)})"
    check = f"for code in $codes; do [ $code = {_SIGPIPE} ] || exit $code; done"
    return f"{{ {run} && {check}; }} {output}>&1"


def _sh_stage(line: str, command: Command) -> str:
    if not _answers_with_1(command):
        return line[command.start : command.end]
    # The redirections stay outside, because a log that cannot be opened is a failure.
    end = command.word_ends[-1]
    run = f"{line[command.start : end]} || exit $(($? == 1 ? 0 : $?))"
    return f"{{ {run}; }}{line[end : command.end]}"


def _joined(line: str, pipe: Pipe, stages: list[str]) -> str:
    """Join the stages with their own operators, which can be bash's `|&`."""
    commands = pipe.pipeline.commands
    ends = [*(it.start for it in commands[1:]), pipe.pipeline.end]
    parts = zip(stages, commands, ends, strict=True)
    return "".join(stage + line[it.end : end] for stage, it, end in parts)
