"""Print the refusals and audit entries of recorded journals: `python stored_text.py FILE`.

The journals do not record this text, but nodes store it and exchange it, so releases must agree on it.
"""

import json
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from croncord.state.audit import audit_entry
from tests.recording.replay import Journal, read_journals, replayed


def stored_text(journals: Iterable[Journal]) -> Iterator[str]:
    """Yield the text of each refusal and audit entry, with the step that produced it."""
    for name, steps in journals:
        for number, _, command, outcome, state in replayed(steps):
            if outcome.refusal is not None:
                yield f"{name}, step {number}, refusal: {outcome.refusal.message}"
            if entry := audit_entry(state, number, command, outcome):
                yield f"{name}, step {number}, audit: {entry.detail}"


if __name__ == "__main__":
    json.dump([*stored_text(read_journals(Path(sys.argv[1])).items())], sys.stdout)
