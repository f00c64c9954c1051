"""The notes on imported jobs that the nodes cannot run."""

from collections.abc import Collection, Iterable
from typing import Final

from croncord.domain.model import Target
from croncord.operations.jobs import NO_MATCHING_NODE

KEEP_OLD_SCHEDULER: Final = (
    "Keep the old scheduler running for these jobs. Fix the causes, then repeat the import. "
    "Until you switch over, keep imported jobs paused, or both schedulers will run them."
)


def node_notes(target: Target, matching: Collection[str], warnings: Iterable[str]) -> list[str]:
    """Return why a job cannot run, given its matching nodes and `node_warnings`."""
    notes = [it for it in warnings if it != NO_MATCHING_NODE]
    return notes if notes or matching else [_unmatched(target)]


def _unmatched(target: Target) -> str:
    wanted = [f"the label {name}={value}" for name, value in target.labels.items()]
    if target.nodes:
        wanted.append(f"the name {' or '.join(target.nodes)}")
    which = f"no node with {' and '.join(wanted)}" if wanted else "no node"
    return f"{which} can run this job, so its runs would be missed; add such a node or change the job's target"
