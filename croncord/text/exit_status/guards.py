"""The guards and locks that let a line do nothing."""

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

from croncord.text.exit_status.programs import (
    PASSES_MESSAGES,
    QUERIES,
    empty_result_code,
    is_chain,
    is_work,
    reads_status,
    unwrapped,
)
from croncord.text.shell_parser import Command, Pipeline, all_commands, inner_code, parse

NOTHING_TO_DO: Final = 199
"""Above the codes of signals, and below those of systemd."""

_GUARDS: Final = tuple(
    (re.compile(pattern), codes)
    for pattern, codes in (
        (r"\[ .* \]|\[\[ .* \]\]|(?:test|[efp]?grep|pidof|which|\(\() .*|on_ac_power", (1,)),
        (r"(?:cmp|diff|kill -0|ps -[pC]) .*|git diff.* --(?:quiet|exit-code).*", (1,)),
        (r"(?:command -v|type|hash) .*", (1, 127)),
        (r"flock(?: -[nxes]+| --nonblock)+ \d+", (1,)),
        (r"mountpoint .*", (32,)),
        (r"systemctl(?: -q| --quiet)? is-active .*", (3,)),
    )
)
"""With the exit codes that mean false. Any other is an error."""
_MESSAGES: Final = ("echo", "printf", *PASSES_MESSAGES)
_ALARM: Final = re.compile(
    r"(?<!no )(?<!0 )(?<!without )\b(?:warn|error|alert|alarm|fail|critical|exceed|expir"
    r"|(?:full|high|low|down|too|missing|stale)\b)",
    re.IGNORECASE,
)
_FAILURE: Final = re.compile(r"\b(?:fail|error)", re.IGNORECASE)
_ACCEPTED: Final = re.compile(
    r"warn|continu|ignor|skip|retry|attempt|again|optional|fall", re.IGNORECASE
)
_GIVES_UP: Final = re.compile(r"-[sexoF]*[nw].*|--(?:nb|nonblock(?:ing)?|(?:wait|timeout)(?:=.*)?)")


def false_codes(pipeline: Pipeline) -> tuple[int, ...]:
    """Return the exit codes with which a guard is false; none for any other pipeline."""
    *feeding, last = pipeline.commands
    # In bash, a failed redirection has the exit code 1 too.
    if any(it.uses_files for it in pipeline.commands):
        return ()
    if any(it.program not in QUERIES for it in feeding):
        return ()
    codes = next((codes for pattern, codes in _GUARDS if pattern.fullmatch(last.text)), ())
    return (1,) if codes and pipeline.is_negated else codes


def is_guard(command: Command) -> bool:
    return bool(false_codes(command.as_pipeline()))


def lock_position(command: Command) -> int | None:
    """Return the end of the word `flock`, if it runs a command unless its lock is held."""
    flock = unwrapped(command)
    if flock.program != "flock" or is_guard(flock):
        return None
    options = [*takewhile(re.compile(r"-|[\d.]+\Z").match, flock.words[1:])]
    has_own_code = any(re.match(r"-\w*E|--con", it) for it in options)
    gives_up = any(map(_GIVES_UP.fullmatch, options))
    return flock.word_ends[0] if gives_up and not has_own_code else None


def is_deliberate_failure(command: Command) -> bool:
    return bool(re.fullmatch(r"false|exit [1-9]\d*", command.text))


def ends_in_failure(pipelines: Sequence[Pipeline]) -> bool:
    """Whether the last command is like `exit 1`. Not reaching it is then a success."""
    last = pipelines[-1].commands[-1]
    return ends_in_failure(last.parts[-1]) if last.parts else is_deliberate_failure(last)


def is_alarm(pipelines: Sequence[Pipeline]) -> bool:
    """Whether they fail on purpose or report a problem, as `echo "disk full"` does."""
    if ends_in_failure(pipelines):
        return True
    messages = (it for it in all_commands([*pipelines]) if it.program in _MESSAGES)
    return any(_ALARM.search(it.text) or (">&", "2") in it.redirections for it in messages)


def announces_failure(pipelines: Sequence[Pipeline]) -> bool:
    """Whether they do nothing but report a failure, as `echo "upload failed"` does."""
    commands = [it for it in all_commands([*pipelines]) if it.program not in ("{", "date")]
    text = " ".join(it.text for it in commands)
    is_message = all(it.program in _MESSAGES for it in commands)
    return is_message and bool(_FAILURE.search(text)) and not _ACCEPTED.search(text)


def checks_work(pipelines: Sequence[Pipeline], index: int) -> bool:
    """Whether a guard verifies the work before it, as in `dump > FILE && test -s FILE && ping`."""
    if not is_chain(pipelines[index:], "&&"):
        return False
    earlier = takewhile(lambda it: it.then == "&&", reversed(pipelines[:index]))
    return any(is_work(it) and not is_guard(it) for each in earlier for it in each.commands)


def failing_conditions(line: str, *, is_bash: bool) -> Iterator[str]:
    """Yield the guards and locks that fail a crontab line if they are false or held."""
    return (line[it.start : it.end] for it in _failing_conditions(parse(line, is_bash=is_bash)))


def _failing_conditions(pipelines: Sequence[Pipeline]) -> Iterator[Pipeline]:
    for index, it in enumerate(pipelines):
        is_result = index == len(pipelines) - 1 or checks_work(pipelines, index)
        if reads_status(it.commands[0]):  # the line judges its work on purpose
            continue
        is_filter = empty_result_code(it.commands[-1], is_output_used=len(it.commands) > 1)
        if it.commands[0].program == "run-one" or (is_result and false_codes(it) and not is_filter):
            yield it
        elif is_chain(pipelines[index:], "&&"):
            yield from _failing_conditions(inner_code(it.commands[-1]))
