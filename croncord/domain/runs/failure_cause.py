"""The cause of a failure, by which failed runs are grouped. In doubt, two causes are different."""

import hashlib
import re
from typing import Final, NamedTuple

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.text.ansi import readable

_ERRORS_COMPARED: Final = 3
_MESSAGE_CHARACTERS: Final = 200
_SCRIPT_PATH: Final = re.compile(r"^/\S+/script: ")
_ERROR: Final = re.compile(
    r"error|exception|fatal|fail|panic|denied|refused|cannot|can't|could not|unable|invalid"
    r"|no such|no space|not found|timed out",
    re.IGNORECASE,
)
_CLOSING_WORD: Final = re.compile(
    r"abort(ed|ing)?|exit(ed|ing)?|fail(ed|ure)?|error|fatal|info|done|finished|job|script|command"
    r"|process|run|status|code|with|after|in|at|m?s|seconds|node|js|v"
)
"""A line that has only these words, such as "Job failed, exiting", names no cause."""
_SUMMARY: Final = re.compile(r"\b(failed|aborted|aborting|giving up)\W*$", re.IGNORECASE)
"""A last line such as "Backup failed" may leave the cause to the line before it."""
_VARIABLE: Final = re.compile(
    r"""
      \d{4}[-/]\d\d[-/]\d\d (?:[T\ ]\d\d:\d\d(?::\d\d)?(?:[.,]\d+)?(?:Z|\ ?[+-]\d\d:?\d\d)?)?
    | \b\d\d?:\d\d:\d\d (?:[.,]\d+)? (?:\ [AP]M)? (?:\ (?:UTC|[A-Z]{2,3}T)\b)?
    | \b(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\b
    | (?i: \b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b )
    | (?<=/tmp/tmp)[.\w]+
    | (?i: (?<=\bid[=:\ ]) \ ?[a-z_-]*\d[\w-]* )
    | (?P<code>                                 # numbers that identify an error or a server
        (?i: (?:err(?:or|no)?|code|status|sqlstate|http(?:/[\d.]+)?|returned|got|signal|port)
             [\ :=(\["]{1,3} (?:0x[0-9a-f]+|\d{1,5})\b (?![-:/.]\d) )
      | (?<=:\ )[45]\d\d$
      | \b[A-Z]{2,5}-\d{3,5}\b
      | \b\d{1,3}(?:\.\d{1,3}){3}\b (?::\d{2,4}\b)?
      | (?<=[a-z]):\d{4}\b
      | (?<=[a-z])-\d{1,2}\b(?![-/]\d)
      )
    | (?i: (?<![a-z\d]) (?: (?=[a-f]*\d)[0-9a-f]{6,} | (?=(?:[a-z]*\d){3})[a-z\d]{12,} ) (?![a-z\d]) )
    | (?<![A-Za-z\d]) \d+(?:[.,]\d+)*
    """,
    re.VERBOSE,
)


class Cause(NamedTuple):
    id: str
    """Equal for runs that failed in the same way."""
    message: str
    """The log line that describes the error best; empty without one."""


def cause_of(run: Run) -> Cause:
    """Compare how the run ended, and the errors among its last log lines."""
    ending = run.state, run.reason, run.exit_code, run.signal
    if run.state not in (RunState.FAILED, RunState.TIMED_OUT):
        node = (run.node or run.target) if run.reason is Reason.NODE_DOWN else ""
        return Cause(_digest(*ending, node), "")
    text = run.detail if run.reason is Reason.START_FAILED else _own_output(run)
    lines = [_SCRIPT_PATH.sub("", line) for line in readable(text).splitlines() if line.strip()]
    lines = [line for line in lines if not _is_stack_frame(line)] or lines
    pattern = {line: _pattern(line, run) for line in lines}
    specific = [line for line in lines if _names_a_cause(pattern[line])]
    errors = [line for line in specific if _ERROR.search(pattern[line])][-_ERRORS_COMPARED:]
    last = specific[-2:] if specific and _SUMMARY.search(specific[-1]) else specific[-1:]
    patterns = sorted({pattern[line] for line in errors + last})
    message = (errors or last or lines or [""])[-1].strip()[:_MESSAGE_CHARACTERS]
    image = [run.image] if _concerns_image(run) else []
    return Cause(_digest(*ending, *image, *(patterns or [run.job_id])), message)


def unknown_cause(job_id: str, state: RunState) -> Cause:
    """Return the cause of a failure whose run record was deleted."""
    return Cause(_digest(state, job_id), "")


def _own_output(run: Run) -> str:
    """Return the excerpt without the progress of an image pull."""
    return run.excerpt.rpartition(f"pulled the image {run.image}")[2] if run.image else run.excerpt


def _concerns_image(run: Run) -> bool:
    """Whether the image is unavailable or lacks a program. Each image then needs its own fix."""
    is_named = run.reason is Reason.START_FAILED and run.image in run.detail
    return bool(run.image) and (is_named or run.exit_code in (126, 127))


def _is_stack_frame(line: str) -> bool:
    return line[0].isspace() and line.lstrip().startswith(("at ", "from ", "File ", "... "))


def _pattern(line: str, run: Run) -> str:
    """Replace the times, numbers, IDs and names that differ between runs with the same error."""
    for name in filter(None, (run.job, run.target)):
        if name in line:
            line = re.sub(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])", "#", line)
    return " ".join(_VARIABLE.sub(lambda found: found["code"] or "#", line).split())


def _names_a_cause(pattern: str) -> bool:
    words = re.findall(r"[^\W\d_]+|\d{3,}", pattern.lower())
    return not all(map(_CLOSING_WORD.fullmatch, words))


def _digest(*parts: object) -> str:
    text = "\n".join(map(str, parts))
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=6).hexdigest()
