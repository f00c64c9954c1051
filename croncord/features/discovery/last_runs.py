"""What the CLI and the web UI show about the last runs of an entry on one or more nodes."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from croncord.features.discovery.operations import DiscoveredEntry

_WORDS: Final = {
    "failed": "failed",
    "unseen": "no start known",
    "idle": "does nothing",
    "unknown": "result unknown",
    "nothing": "nothing to do",
    "running": "running",
    "succeeded": "succeeded",
}
"""By outcome, with the worst first."""


class LastRun(NamedTuple):
    """The entries of a row that have one outcome."""

    outcome: str
    words: str
    entries: list[DiscoveredEntry]
    at: str | None
    """The oldest of their last starts, which reveals a node that has stopped."""


def last_runs(entries: Sequence[DiscoveredEntry]) -> list[LastRun]:
    groups = defaultdict(list)
    for entry in entries:
        groups[_outcome(entry)].append(entry)
    return [
        LastRun(
            outcome, words, same, min(filter(None, (it.last_start for it in same)), default=None)
        )
        for outcome, words in _WORDS.items()
        if (same := groups[outcome])
    ]


def _outcome(entry: DiscoveredEntry) -> str:
    if entry.idle and entry.last_result != "failed":
        return "idle"
    is_run_by_job = entry.job and entry.state in ("adopted", "releasing", "conflict")
    return entry.last_result or ("" if is_run_by_job else "unseen")
