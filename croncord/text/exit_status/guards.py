"""Finds the guards and locks that let a line do nothing, and gives that case its own exit code.

A rewritten line has only insertions. It runs the same commands, and exits either as before or,
if none of its work ran, with `NOTHING_TO_DO`, or with 0 if its filter had nothing to print.

`_GUARDS` lists the guards, which commands such as `cd`, `export` and `sleep` may precede.

- `cd DIR && grep -q WORD FILE && work` still fails if the directory or the file is missing.
- `flock -n LOCK work | logger` has nothing to do for a held lock only in an adopted job.
- `flock -n LOCK work; report` stays unchanged.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from croncord.text.shell_parser import (
    Command,
    Pipeline,
    inner_code,
    parse,
    program_name,
)

NOTHING_TO_DO: Final = 199
"""Above the codes of signals, and below those of systemd."""

GREPS: Final = ("grep", "egrep", "fgrep")
_GUARDS: Final = tuple(
    (re.compile(pattern), codes)
    for pattern, codes in (
        (r"\[ .* \]|\[\[ .* \]\]|(?:test|[efp]?grep|pidof|which) .*|on_ac_power", (1,)),
        (r"(?:command -v|type|hash) .*", (1, 127)),
        (r"flock(?: -[nxes]+| --nonblock)+ \d", (1,)),
        (r"mountpoint .*", (32,)),
        (r"systemctl(?: -q| --quiet)? is-active .*", (3,)),
    )
)
"""With the exit codes that mean false. Any other is an error."""
_LASTING_TEST: Final = re.compile(r"\[ .* \]|test .*|(?:command -v|type|which) \S+")
"""The guards with which packages check that they are installed."""
QUERIES: Final = frozenset(
    {"ps", "pgrep", "df", "mount", "date", "hostname", "ip", "ss", "netstat", "echo", "grep"}
)
"""They can feed a guard. A pipe would hide the failure of any other program."""
_SETUP: Final = re.compile(
    r"|(?:cd|export|umask|ulimit|sleep|exit)(?: .*)?"
    r"""|(?:\.|source) \S*(?:profile|env|environment|env\.sh|shrc|activate|/default/\S+)["']?"""
)
_SUBSTITUTION: Final = re.compile(r"(?:\$\((?!\()|`(?=\s*[\w./]))(?!date\b|shuf\b|hostname\b)")
_WRAPPERS: Final = frozenset({"nice", "ionice", "timeout", "env", "nohup", "exec", "chronic"})
WRAPPER_ARGUMENT: Final = re.compile(r"-[-\w=.]+|[\d.]+[smhd]?|\w+=.*|(?:SIG)?(?:KILL|TERM|INT)")
_GIVES_UP: Final = re.compile(r"-[sexoF]*[nw].*|--(?:nb|nonblock(?:ing)?|(?:wait|timeout)(?:=.*)?)")
_NO_FILTER: Final = re.compile(r"-\w*[qc]\w*|--(?:quiet|silent|count)")
_READS_STATUS: Final = re.compile(r"\$\{?(?:_\b|PIPESTATUS)")


class Guard(NamedTuple):
    """A condition without which none of a line's work runs."""

    pipeline: Pipeline
    must_succeed: bool
    """False for the guard in `GUARD || WORK`."""
    is_status_ignored: bool
    """Whether the line exits with 0 even after an error in the guard."""


def with_nothing_to_do(line: str, *, is_bash: bool, has_flock: bool, in_pipe: bool = False) -> str:
    """Rewrite the line. `has_flock`: the host has util-linux's flock, which accepts `-E`.

    `in_pipe`: the last pipe will pass on the exit code of its first command.
    """
    if _READS_STATUS.search(line):
        return line
    for it in reversed([*_gates(parse(line, is_bash=is_bash), in_pipe=in_pipe)]):
        if isinstance(it, Guard):
            start = it.pipeline.start
            end = it.pipeline.end
            line = f"{line[:start]}{{ {line[start:end]} {_exit(it)}; }}{line[end:]}"
        elif has_flock:
            line = f"{line[:it]} -E {NOTHING_TO_DO}{line[it:]}"
    return line


def leading_tests(line: str, *, is_bash: bool) -> tuple[list[str], str]:
    """Split `[ -x PROGRAM ] && PROGRAM` into the tests that guard all of it, and the rest."""
    pipelines = parse(line, is_bash=is_bash)
    if not pipelines or not is_chain(pipelines, "&&"):
        return [], line
    tests = [*takewhile(_is_lasting_test, pipelines[:-1])]
    rest = line[pipelines[len(tests)].start :] if tests else line
    return [line[it.start : it.end] for it in tests], rest


def _is_lasting_test(pipeline: Pipeline) -> bool:
    first, *others = pipeline.commands
    is_plain = not (others or pipeline.is_negated or first.uses_files)
    return is_plain and bool(_LASTING_TEST.fullmatch(first.text))


def with_empty_filter(line: str, *, is_bash: bool) -> str:
    """Let `df | grep 100%` succeed if it prints nothing. Under cron, that is the good result."""
    pipelines = parse(line, is_bash=is_bash)
    if not pipelines or (last := pipelines[-1]).is_negated or last.then != ";":
        return line
    grep = last.commands[-1]
    if grep.program not in GREPS or "pipefail" in line:
        return line
    is_redirected = any(not operator.startswith("2") for operator, _ in grep.redirections)
    if is_redirected or any(map(_NO_FILTER.fullmatch, grep.words)):
        return line  # it may be a check
    start = last.start
    end = last.end
    return f"{line[:start]}{{ {line[start:end]} || exit $(($? == 1 ? 0 : $?)); }}{line[end:]}"


def failing_conditions(line: str, *, is_bash: bool) -> Iterator[str]:
    """Yield the guards and locks of a rewritten line that still fail it if they are false or held."""
    return (line[it.start : it.end] for it in _failing_conditions(parse(line, is_bash=is_bash)))


def has_unreported_lock(line: str, *, is_bash: bool) -> bool:
    """Whether a rewritten line still has a lock without an exit code of its own."""
    pipelines = parse(line, is_bash=is_bash)
    return any(_lock_position(command) for it in pipelines for command in it.commands)


def can_decline(pipelines: Sequence[Pipeline]) -> bool:
    """Whether a false guard or a held lock can give them the exit code of a failure."""
    has_lock = any(_lock_position(it.commands[0]) for it in pipelines)
    return has_lock or any(_failing_conditions(pipelines))


def _failing_conditions(pipelines: Sequence[Pipeline]) -> Iterator[Pipeline]:
    for index, it in enumerate(pipelines):
        last = it.commands[-1]
        is_condition = false_codes(it) or _lock_position(last) or last.program == "run-one"
        if is_condition and is_chain(pipelines[index:], "&&"):
            yield it
        elif is_chain(pipelines[index:], "&&"):
            yield from _failing_conditions(inner_code(last))


def _exit(guard: Guard) -> str:
    if not guard.must_succeed:
        return f"&& exit {NOTHING_TO_DO}"
    if guard.is_status_ignored:
        return f"|| exit {NOTHING_TO_DO}"
    is_false = " || ".join(f"$? == {it}" for it in false_codes(guard.pipeline))
    return f"|| exit $(({is_false} ? {NOTHING_TO_DO} : $?))"


def _gates(
    pipelines: Sequence[Pipeline], *, is_ignored: bool = False, in_pipe: bool = False
) -> Iterator[Guard | int]:
    """Yield the guards before the first work, and the position for the option of a lock there.

    In `test -f input && flock -n lock load`, these are the test and the end of the word `flock`.
    With `is_ignored`, the line discards the exit code of the pipelines, as `… || true` does.
    """
    if len(pipelines) > 1 and _is_or_else(pipelines[-2], pipelines[-1], "true", ":"):
        pipelines, is_ignored = [*pipelines[:-2], pipelines[-2]._replace(then=";")], True
    work = next((i for i, it in enumerate(pipelines) if _is_work(it)), None)
    if work is None:
        return
    if any(it.then == "&" for it in pipelines[:work]):  # a guard in the background stops nothing
        return
    first_in_doubt = _first_after_unchecked_setup(pipelines, work)
    for index, it in enumerate(pipelines[:work]):
        if index < first_in_doubt and false_codes(it):
            yield from _guard(pipelines[index:], is_ignored=is_ignored)
    first = pipelines[work]
    rest = pipelines[work:]
    # A new exit code would be lost in `flock … | logger` and in `flock …; report`.
    is_alone = len(first.commands) == 1
    if first.is_negated or not (is_alone or in_pipe) or not is_chain(rest, "&&"):
        return
    if not is_ignored and (position := _lock_position(first.commands[0])):
        yield position
    elif is_alone and len(rest) == 1 and work < first_in_doubt:  # all work may be in one block
        yield from _block_gates(first.commands[0], is_ignored=is_ignored)


def _first_after_unchecked_setup(pipelines: Sequence[Pipeline], work: int) -> int:
    """Return the index of the first pipeline that runs even if a `cd` or `source` has failed.

    From there on, a guard may be false by mistake, as in `cd /srv; test -f input && load`. Only
    the pipelines before the index `work` count as setup. Without such a failure, return the length.
    """
    has_setup = False
    for index, it in enumerate(pipelines[:work]):
        if it.commands[0].program in ("cd", ".", "source"):
            has_setup = True
        if it.then == "||" and pipelines[index + 1].commands[0].program == "exit":
            has_setup = False
        if has_setup and it.then != "&&":
            return index + 1
    return len(pipelines)


def _block_gates(block: Command, *, is_ignored: bool) -> Iterator[Guard | int]:
    if code := inner_code(block):  # an `exit` would make a login shell run ~/.bash_logout
        yield from (it for it in _gates(code, is_ignored=is_ignored) if isinstance(it, int))
    elif block.program in ("(", "{") and len(block.parts) == 1:
        yield from _gates(block.parts[0], is_ignored=is_ignored)
    elif block.program == "if" and len(block.parts) == 2:
        condition, body = block.parts
        if all(map(false_codes, condition)) and any(map(_is_work, body)) and not _is_check(body):
            for index, it in enumerate(condition):
                if is_chain(condition[index:], "&&"):
                    yield Guard(it, must_succeed=True, is_status_ignored=True)
            yield from _gates(body, is_ignored=is_ignored)


def _guard(rest: Sequence[Pipeline], *, is_ignored: bool) -> Iterator[Guard]:
    """Yield the first pipeline if it guards all the others."""
    first, second = rest[:2]
    # `test -f input || exit 1` fails on purpose, but `flock -n 9 || exit 1` only gives up on a lock.
    exits = ("exit", "exit 1") if first.commands[0].program == "flock" else ("exit",)
    if _is_or_else(first, second, *exits):
        # `GUARD || exit; WORK`
        yield Guard(first, must_succeed=True, is_status_ignored=_plain(second) == "exit 0")
    elif first.then == "&&" and second.then == ";" and _plain(second) in ("exit", "exit 0"):
        # `GUARD && exit; WORK`
        yield Guard(first, must_succeed=False, is_status_ignored=True)
    elif is_chain(rest, "&&"):
        yield Guard(first, must_succeed=True, is_status_ignored=is_ignored)
    elif is_chain(rest, "||") and not _is_check(rest):
        yield Guard(first, must_succeed=False, is_status_ignored=is_ignored)


def _is_or_else(first: Pipeline, second: Pipeline, *endings: str) -> bool:
    """Whether they are `FIRST || exit 0;`, or have one of the other endings."""
    return (first.then, second.then) == ("||", ";") and _plain(second) in ("exit 0", *endings)


def _is_check(pipelines: Sequence[Pipeline]) -> bool:
    """Whether they end in a deliberate failure. Not reaching it is then a success."""
    last = pipelines[-1].commands[-1]
    if last.parts:
        return _is_check(last.parts[-1])
    return bool(re.fullmatch(r"false|exit [1-9]\d*", last.text))


def is_chain(pipelines: Sequence[Pipeline], operator: str) -> bool:
    return pipelines[-1].then == ";" and all(it.then == operator for it in pipelines[:-1])


def _plain(pipeline: Pipeline) -> str:
    """Return the text of a single command that has nothing but words."""
    first, *others = pipeline.commands
    has_more = others or pipeline.is_negated or first.redirections or first.assignments
    return "" if has_more else first.text


def _uses_files(pipeline: Pipeline) -> bool:
    return any(it.uses_files for it in pipeline.commands)


def false_codes(pipeline: Pipeline) -> tuple[int, ...]:
    """Return the exit codes with which a guard is false; none for any other pipeline."""
    *feeding, last = pipeline.commands
    # In bash, a failed redirection has the exit code 1 too.
    if _uses_files(pipeline) or any(it.program not in QUERIES for it in feeding):
        return ()
    codes = next((codes for pattern, codes in _GUARDS if pattern.fullmatch(last.text)), ())
    return (1,) if codes and pipeline.is_negated else codes


def is_setup(command: Command) -> bool:
    """Whether it only prepares for other commands, and prints nothing unless it fails."""
    has_work = any(map(_SUBSTITUTION.search, [*command.assignments, *command.words]))
    return not has_work and bool(_SETUP.fullmatch(command.text))


def _is_work(pipeline: Pipeline) -> bool:
    if false_codes(pipeline):
        return False
    return _uses_files(pipeline) or not all(map(is_setup, pipeline.commands))


def _lock_position(command: Command) -> int | None:
    """Return the end of the word `flock`, if it gives up on a held lock with the exit code 1."""
    words = [*map(program_name, command.words)]
    if "flock" not in words or command.program not in (*_WRAPPERS, "flock"):
        return None
    index = words.index("flock")
    if not all(it in _WRAPPERS or WRAPPER_ARGUMENT.fullmatch(it) for it in words[:index]):
        return None
    options = [*takewhile(re.compile(r"-|[\d.]+\Z").match, words[index + 1 :])]
    has_own_code = any(re.match(r"-\w*E|--con", it) for it in options)
    gives_up = any(map(_GIVES_UP.fullmatch, options))
    return command.word_ends[index] if gives_up and not has_own_code else None
