# Replicated state: CONTRIBUTING.md says how to change it.
"""Appending audit entries to the hash chain, whose head is in the replicated state."""

from croncord.domain.audit.entry import AuditEntry
from croncord.domain.audit.hash_chain import append
from croncord.state.state import ClusterState


def chained(state: ClusterState, entry: AuditEntry) -> AuditEntry:
    """Return the entry as it is stored: from feature level 4 on, as the new head of the chain."""
    if state.level >= 4:
        state.audit_head, entry = append(state.audit_head, entry)
    return entry
