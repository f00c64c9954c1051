"""Print the refusals and audit entries of recorded journals: `python stored_text.py FILE`.

The journals do not record this text, but nodes store it and exchange it, so releases must agree on it.
"""

import json
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from replay import Journal, read_journals

from croncord.state.apply import apply
from croncord.state.audit import audit_entry
from croncord.state.commands import decode_command
from croncord.state.image import decode_image
from croncord.state.state import ClusterState


def stored_text(journals: Iterable[Journal]) -> Iterator[str]:
    """Yield the text of each refusal and audit entry, with the step that produced it."""
    for name, steps in journals:
        state = ClusterState()
        for number, step in enumerate(steps, 1):
            if not step.command:
                state = decode_image([step.state])[0]
                continue
            command = decode_command(step.command)
            outcome = apply(state, command)
            if outcome.refusal is not None:
                yield f"{name}, step {number}, refusal: {outcome.refusal.message}"
            if entry := audit_entry(state, number, command, outcome):
                yield f"{name}, step {number}, audit: {entry.detail}"


if __name__ == "__main__":
    json.dump([*stored_text(read_journals(Path(sys.argv[1])).items())], sys.stdout)
