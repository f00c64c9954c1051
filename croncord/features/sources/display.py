"""Descriptions of a source that the CLI and the pages share."""

from typing import Final

from croncord.features.sources.operations import SourceSummary
from croncord.text.format import count

FAILING_STATES: Final = ("failed", "unreachable", "held")
_CREDENTIALS: Final = {"": "none", "password": "password or token", "ssh_key": "SSH key"}


def settings(source: SourceSummary) -> list[tuple[str, str]]:
    """Return labels and values."""
    mode = "applied manually" if source.manual else "applied automatically"
    pruned = f"deleted; more than {source.prune_limit} at once need confirmation"
    return [
        ("Repository", source.repository),
        ("Branch", source.branch),
        ("Path", source.path or "whole repository"),
        *([("Excluded", ", ".join(source.exclude))] if source.exclude else []),
        ("Credential", _CREDENTIALS.get(source.credential, source.credential)),
        ("New commits", f"checked every {source.every_seconds} s, {mode}"),
        ("Removed jobs", pruned if source.prune else "kept and marked as orphaned"),
        ("Allowed tags", ", ".join(source.tags) or "any"),
        *([("Allowed OS users", ", ".join(source.run_as))] if source.run_as else []),
        *([("Allowed nodes", ", ".join(source.run_on))] if source.run_on else []),
    ]


def job_counts(source: SourceSummary) -> str:
    others = {"drifted": source.drifted_count, "orphaned": source.orphaned_count}
    parts = [f"{number} {state}" for state, number in others.items() if number]
    return ", ".join([count(source.job_count, "job"), *parts])
