# Replicated state: CONTRIBUTING.md says how to change it.
"""The audit log's hash chain. The manual specifies the hash, so it must not change."""

import hashlib
from datetime import datetime

import msgspec
from msgspec.structs import replace

from croncord.domain.audit.entry import AuditEntry, ChainLink
from croncord.domain.runs.record import milliseconds


class ChainHead(msgspec.Struct, frozen=True, kw_only=True):
    """The newest entry of the chain, and where the chain starts."""

    sequence: int
    hash: str
    at: datetime
    started_at: datetime
    """The time of the first entry. No later entry is outside the chain."""
    first: int = 1
    """The first entry that this cluster ever stored; a restore without the audit log raises it."""


def append(head: ChainHead | None, entry: AuditEntry) -> tuple[ChainHead, AuditEntry]:
    """Return the new head, and the entry with its link."""
    head = head or ChainHead(sequence=0, hash="", at=entry.at, started_at=entry.at)
    link = ChainLink(sequence=head.sequence + 1, previous=head.hash, previous_at=head.at, hash="")
    link = replace(link, hash=entry_hash(entry, link))
    new_head = replace(head, sequence=link.sequence, hash=link.hash, at=entry.at)
    return new_head, replace(entry, chain=link)


def entry_hash(entry: AuditEntry, link: ChainLink) -> str:
    """Return the SHA-256 of an entry and of its place in the chain."""
    fields = (
        *(link.sequence, link.previous, milliseconds(link.previous_at)),
        *(entry.index, milliseconds(entry.at), entry.by, entry.address, entry.action),
        *(entry.subject, entry.job_id, entry.detail, entry.outcome),
    )
    encoded = [str(field).encode() for field in fields]
    return hashlib.sha256(b"".join(b"%d:%b," % (len(it), it) for it in encoded)).hexdigest()
