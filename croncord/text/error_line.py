"""Selection of the log line that best explains why a script failed.

Each line has a rank, and loses a point for each message that follows it. The highest score wins. So
a cause beats the summary and the cleanup after it, but not an error that comes much later. A
wrapper's lines count only if the program has printed nothing.
"""

import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from croncord.text.ansi import readable

ERROR_CHARACTERS: Final = 400
ABOUT_SERVICE: Final = "systemd: "
"""Begins the lines in an adopted timer's log that are not the service's own."""
STOPPED: Final = "a command exited with code"
"""Follows the number of the line at which a script without a shebang has stopped."""
_END_CHARACTERS: Final = 120
"""A long line keeps its end too, because wrapped errors end with their cause."""
_COMPARED_CHARACTERS: Final = 100
_INDENT: Final = " \t|"
_OTHER_STREAM_MAX: Final = 10
"""The most points lost to the other stream: `tar -v` lists files long after its error."""


class LogLine(NamedTuple):
    text: str
    is_stderr: bool = False


class _Rank(IntEnum):
    ERROR = 40
    """An exception, an error label or the text of a system error."""
    PROBLEM = 35
    SUMMARY = 20
    """Says that something failed, but not why."""
    ASIDE = 15
    """A problem in a warning or in an indented line."""
    STDERR = 10
    STDOUT = -200
    ROUTINE = -230


_RUN_SCRIPT: Final = re.compile(
    r"(?<![\w.@+-])(?:/[\w.@+-]+){0,30}?/(?:croncord|(?:croncord-)?[0-9a-v]{24}\.\d[\w-]*)/script\b"
)
_SHELL_PREFIX: Final = re.compile(r"^(?:/\S+/)?script: (?=line \d+: )")
_STOP: Final = re.compile(rf"script: (?P<place>line \d+: ){STOPPED} \d+$")
_PLACE: Final = re.compile(r"^line \d+: +")
_REPLACED: Final = re.compile(r"script|[\u2400-\u2421\ufffd]")
"""What `plain_line` may have put in place of other text."""
_COLON_AT_END: Final = re.compile(r":\s*\n")
_PULL_ENDS: Final = ("pulled the image ", "using the node's copy of the image ")
"""The container driver prints one of these after the output of a pull."""
_WRAPPER: Final = re.compile(rf"{ABOUT_SERVICE}|Error: a command exited with code \d+$")
"""A line of what starts the program: the job of an adopted timer, or the script of an imported one."""
_COMMAND_LINE: Final = re.compile(r"\s*::(?:progress|metric|notice|warning|output|item)(?:\s|$)")
"""A line for CronCord, not for people; see `croncord.domain.runs.annotations`."""
_NPM_PREFIX: Final = re.compile(r"^npm (?:error|ERR!) ?")
"""npm labels every line of its report, also the advice."""
_CARET: Final = re.compile(r"\s*~*\^[~^]*$")
_NO_MESSAGE: Final = re.compile(
    r"""
      \++\s                                     # set -x
    | ::(?!error)\w                             # annotations
    | \s+(?:at|from|File|\.\.\.)\s | \#\d+\s    # stack frames
    | \t.*\ called\ at\s                        # those of Perl, then those of Go
    | [\w./*()-]+\([\da-fx{}?.,\ ]*\)$ | goroutine\ \d | created\ by\s | \[signal\s
    | Traceback\s | During\ handling\ of | The\ above\ exception | (?:PHP\ )?Stack\ trace:
    | line\ \d+:\ `                             # bash repeats the line with a syntax error
    | \W*$
    """,
    re.VERBOSE,
)
_EXCEPTION: Final = re.compile(
    r"[\s|]*(?:Caused by: |\[cause\]: )?[\w.$]*(?:Error|Exception)(?: \[\w+\])?(?::|$)"
)
_LABEL: Final = re.compile(
    r"""
      (?P<error> \b(?:ERROR|FATAL|CRITICAL|SEVERE|PANIC)\b | (?:Error|Exception)(?::|\)$)
        | (?i: \b(?:error|fatal|panic)(?:\[\w+\])?[:\]] | level\W{1,4}(?:error|fatal) ) )
    | (?P<warning> \bWARN(?:ING)?\b | (?i: warning[:\]] | level\W{1,4}warn ) )
    | \b(?:INFO|DEBUG|NOTICE|DETAIL|CONTEXT)\b
    | (?i: \b(?:info|debug|note|hint|help)[:\]] | level\W{1,4}(?:info|debug) )
    """,
    re.VERBOSE,
)
_SUMMARY: Final = re.compile(
    r"""
      (?:^|[^a-z\s]\ ) (?:[\w.-]+\ ){0,2} (?i:failed|aborted|aborting|giving\ up)
        (?:\ (?:at|on)\ line\ \d+ | \ \(\w+\))? \W*$
    | (?i: (?:exit(?:ed)?|failed)\ (?:with\ )?(?:exit\ )?(?:code|status):?\ \d+
            (?:\ (?:at|on)\ line\ \d+)? \W*$ )
    | returned\ \d+\ exit\ status
    | (?i: retrying | giving\ up\ after ) | previous\ error | not\ recoverable
    | compilation\ (?:aborted|errors) | \*\*\*\ \[ | ^rsync\ error:
    | failed\ because\ the\ control\ process     # systemctl
    | Could\ not\ read\ from\ remote\ repository
    """,
    re.VERBOSE,
)
_SYSTEM_ERROR: Final = re.compile(
    r"no such file|permission denied|not permitted|no space left|read-only file system"
    r"|connection (?:refused|reset|timed out)|no route to host|could not resolve|out of memory"
    r"|command not found|unbound variable|syntax error|segmentation fault|panicked at"
)
_NO_PROBLEM: Final = re.compile(
    r"\b(?:0|no|without) (?:errors?|failures?|failed)\b|\b(?:errors?|failures?|failed)[=:] ?0\b"
)
_PROBLEM: Final = re.compile(
    r"""
    (?<![\w/.-])  # not in a file name or an option
    (?: errors? | exception | fatal | fail(?:s|ed|ure)? | denied | refused | rejected | forbidden
      | cannot | unable | [a-z]+n't | (?:could|does|did|is|are|was)\ not | not\ (?:found|a)
      | no\ such | invalid | illegal | missing | unknown | wrong | bad | corrupt(?:ed)? | expired
      | un(?:expected|recognized|defined|supported|authorized|available|reachable) | mismatch
      | require[ds] | must | exceeded | too\ (?:many|few|large|long|old|quickly) | (?:is|disk)\ full
      | timed\ out | killed | died )
    (?![\w/-]|\.\w)
    """,
    re.VERBOSE,
)
_ROUTINE: Final = re.compile(
    r"^\d+%|\d% ?[|[(]|\.\.\.$|^try '|^node\.js v|\b(?:clean(?:ing|ed)? ?up|done|finished|removed|removing)\b"
)
_CLOSING_WORD: Final = re.compile(
    r"abort(ed|ing)?|exit(ed|ing)?|fail(ed|ure)?|error|fatal|job|script|command|process|run|status"
    r"|code|with|after|in|at|m?s|seconds|[a-z]"
)
"""A line that has only these words, such as "Job failed, exiting", names no cause."""


def choose_error(lines: Sequence[LogLine]) -> str:
    """Return the error as one line of plain text; empty if the script printed no message."""
    stops = [found for it in lines if STOPPED in it.text and (found := _STOP.search(it.text))]
    if stops:
        return _at_stop(choose_error([*filter(_may_explain_stop, lines)]), stops[-1])
    own = [it for it in lines if not _WRAPPER.match(it.text)]
    return _best_line(own) or _best_line([it for it in lines if _WRAPPER.match(it.text)])


def _may_explain_stop(line: LogLine) -> bool:
    """Leave out the progress that earlier commands have printed."""
    if _STOP.search(line.text):
        return False
    lower = line.text[:ERROR_CHARACTERS].lower()
    is_problem = _PROBLEM.search(lower) or _SYSTEM_ERROR.search(lower) or "error" in lower
    return line.is_stderr or bool(is_problem)


def _at_stop(cause: str, stop: re.Match[str]) -> str:
    """Name the line at which the script has stopped, unless the shell's own message does."""
    place = stop["place"]
    if cause.startswith(place):
        return cause
    return shortened(f"{place}{cause}") if cause else stop[0].removeprefix("script: ")


def _best_line(lines: Sequence[LogLine]) -> str:
    exceptions = set(_traceback_ends(lines))
    best = ""
    best_score = -math.inf
    messages = Counter[bool]()
    following = {False: "", True: ""}
    for index, (raw, is_stderr) in reversed(list(enumerate(lines))):
        if raw.startswith(_PULL_ENDS):
            break
        distance = messages[is_stderr] + min(messages[not is_stderr], _OTHER_STREAM_MAX)
        if _Rank.ERROR - distance <= best_score or not (text := plain_line(raw)):
            continue
        below, following[is_stderr] = following[is_stderr], text
        if not best and not _COMMAND_LINE.match(text):
            best = text
        if _CARET.match(below):  # the line above a caret is source code
            continue
        rank = _rank(text, is_stderr=is_stderr, is_exception=index in exceptions)
        if rank is None:
            continue
        messages[is_stderr] += 1
        if rank - distance > best_score:
            best_score = rank - distance
            best = f"{text} {below.strip()}" if text.endswith(":") else text
    return shortened(best.lstrip(_INDENT).rstrip())


def is_source_of(line: str, error: str) -> bool:
    """Return whether `choose_error` made the error from this log line."""
    text = _PLACE.sub("", plain_line(line)).lstrip(_INDENT)
    error = _PLACE.sub("", error)
    if text.endswith(":") or len(text) > _COMPARED_CHARACTERS:
        return error.startswith(text[:_COMPARED_CHARACTERS])
    return bool(text) and text == error


def may_have_source(lines: str, error: str) -> bool:
    """Return False if `is_source_of` holds for none of these plain lines. Much faster than that."""
    start = _PLACE.sub("", error)[:_COMPARED_CHARACTERS]
    if _unchanged_part(start) in lines:
        return bool(error)
    return bool(_COLON_AT_END.search(lines)) and _unchanged_part(start.partition(":")[0]) in lines


def _unchanged_part(text: str) -> str:
    return max(_REPLACED.split(text), key=len)


def last_line(text: str) -> str:
    """Return the last line that is neither blank nor a `::` command, as plain text."""
    lines = map(plain_line, reversed(text.split("\n")))
    return next((it for it in lines if it and not _COMMAND_LINE.match(it)), "").lstrip()


def plain_line(line: str) -> str:
    """Return a line as a terminal shows it, shortened, and without the script's temporary path."""
    text = shortened(readable(line).rstrip())
    if "/script" in text or text.startswith("script: "):
        text = _SHELL_PREFIX.sub("", _RUN_SCRIPT.sub("script", text))
    return text


def shortened(text: str) -> str:
    if len(text) <= ERROR_CHARACTERS:
        return text
    return f"{text[: ERROR_CHARACTERS - _END_CHARACTERS - 1]}…{text[-_END_CHARACTERS:]}"


def names_a_cause(error: str) -> bool:
    """Return whether the error says more than that something failed."""
    error = _PLACE.sub("", error)
    return not _is_closing(error.lower()) and not _SUMMARY.search(error)


def _traceback_ends(lines: Sequence[LogLine]) -> Iterator[int]:
    """Yield the positions of Python's exceptions, whose classes can have any name."""
    in_traceback = set()
    for index, (text, is_stderr) in enumerate(lines):
        if text.startswith("Traceback ("):
            in_traceback.add(is_stderr)
        elif is_stderr in in_traceback and not text.startswith(" "):
            in_traceback.remove(is_stderr)
            yield index


def _rank(text: str, *, is_stderr: bool, is_exception: bool) -> _Rank | None:
    """Return None for a line that is no message, such as a stack frame."""
    text = _NPM_PREFIX.sub("", text)
    if _NO_MESSAGE.match(text):
        return None
    lower = _NO_PROBLEM.sub("", text.lower())
    is_exception = is_exception or bool(_EXCEPTION.match(text))
    is_problem = bool(_PROBLEM.search(lower) or _SYSTEM_ERROR.search(lower))
    if text[0].isspace() and not is_exception:
        return _Rank.ASIDE if is_problem else None
    label = _LABEL.search(text)
    if _is_closing(lower):
        rank = _Rank.ROUTINE
    elif label and not label["error"] and not is_exception:
        rank = _Rank.ASIDE if label["warning"] and is_problem else _Rank.ROUTINE
    elif _SUMMARY.search(text):
        rank = _Rank.SUMMARY
    elif label or is_exception or _SYSTEM_ERROR.search(lower):
        rank = _Rank.ERROR
    elif is_problem:
        rank = _Rank.PROBLEM
    elif _ROUTINE.search(lower):
        rank = _Rank.ROUTINE
    else:
        rank = _Rank.STDERR if is_stderr else _Rank.STDOUT
    return rank


def _is_closing(lower: str) -> bool:
    return all(map(_CLOSING_WORD.fullmatch, re.findall(r"[^\W\d_]+", lower)))
