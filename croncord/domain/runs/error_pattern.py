# Replicated state: CONTRIBUTING.md says how to change it.
"""What runs that fail in the same way have in common.

The regular expressions are ASCII-only, because Unicode tables differ between Python versions.
"""

import hashlib
import re
from typing import Final

from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import states_where

DIAGNOSED_STATES: Final = states_where(lambda it: it.broke == "retried")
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
    re.VERBOSE | re.ASCII,
)


def failure_digest(run: Run) -> str:
    """Return a digest of how a run ended, and of its error.

    Failed runs have the same cause if their exit code and their error are equal, ignoring times, counts
    and IDs.
    """
    ending = run.state, run.reason, run.exit_code, run.signal
    if run.state not in DIAGNOSED_STATES:
        node = (run.node or run.target) if run.reason is Reason.NODE_DOWN else ""
        return cause_digest(*ending, node)
    # The choice of one line can change with each release, so all lines of an excerpt count.
    error = run.error or (run.detail if run.reason is Reason.START_FAILED else run.excerpt)
    return cause_digest(*ending, error_pattern(error, run))


def error_pattern(line: str, run: Run) -> str:
    """Replace the times, numbers, IDs and names that differ between runs with the same error."""
    for name in filter(None, (run.job, run.target)):
        if name in line:
            line = re.sub(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])", "#", line, flags=re.ASCII)
    line = _VARIABLE.sub(lambda found: found["code"] or "#", line)
    return " ".join(re.findall(r"\S+", line, re.ASCII))


def cause_digest(*parts: object) -> str:
    text = "\n".join(map(str, parts))
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=6).hexdigest()
