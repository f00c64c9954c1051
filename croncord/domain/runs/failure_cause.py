"""The error of a failed run, and its cause, by which runs are grouped. In doubt, causes differ."""

import hashlib
import re
from typing import Final, NamedTuple

from croncord.domain.notifications.model import Notice
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import states_where
from croncord.text.ansi import readable
from croncord.text.error_line import LogLine, choose_error, names_a_cause, shortened

_DIAGNOSED_STATES: Final = states_where(lambda it: it.broke == "retried")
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
    """See `error_of`."""


def error_of(run: Run | Notice) -> str:
    """Return the one line that explains a failed or timed-out run; empty for other runs."""
    if run.state not in _DIAGNOSED_STATES:
        return ""
    if run.error:
        return one_line(run.error)
    # Older releases and external jobs leave only the detail and the last lines.
    if run.reason == Reason.START_FAILED:
        return one_line(run.detail)
    return choose_error([LogLine(it) for it in run.excerpt.split("\n")])


def one_line(error: str) -> str:
    """Return a stored error for display. That of a failed start is stored in full."""
    return shortened(readable(error).replace("\n", " "))


def cause_of(run: Run) -> Cause:
    """Compare how the run ended, and its error."""
    ending = run.state, run.reason, run.exit_code, run.signal
    if run.state not in _DIAGNOSED_STATES:
        node = (run.node or run.target) if run.reason is Reason.NODE_DOWN else ""
        return Cause(_digest(*ending, node), "")
    error = error_of(run)
    image = [run.image] if _concerns_image(run) else []
    job = [] if names_a_cause(error) else [run.job_id]
    return Cause(_digest(*ending, *image, *job, _pattern(error, run)), error)


def unknown_cause(job_id: str, state: RunState) -> Cause:
    """Return the cause of a failure whose run record was deleted."""
    return Cause(_digest(state, job_id), "")


def _concerns_image(run: Run) -> bool:
    """Whether the image is unavailable or lacks a program. Each image then needs its own fix."""
    is_named = run.reason is Reason.START_FAILED and run.image in run.detail
    return bool(run.image) and (is_named or run.exit_code in (126, 127))


def _pattern(line: str, run: Run) -> str:
    """Replace the times, numbers, IDs and names that differ between runs with the same error."""
    for name in filter(None, (run.job, run.target)):
        if name in line:
            line = re.sub(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])", "#", line)
    return " ".join(_VARIABLE.sub(lambda found: found["code"] or "#", line).split())


def _digest(*parts: object) -> str:
    text = "\n".join(map(str, parts))
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=6).hexdigest()
