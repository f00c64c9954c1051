"""An audit entry as JSON. The API, exports and the lines for syslog share this form."""

from typing import Annotated, Any

import msgspec

from croncord.domain.audit.entry import AuditEntry, ChainLink
from croncord.domain.model import Instant
from croncord.text.timestamps import iso_utc

DONE = "done"
_Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class _ExportedLink(msgspec.Struct, frozen=True):
    sequence: _Count
    previous: str
    previous_at: Instant
    hash: str


class _Exported(msgspec.Struct, frozen=True, rename={"address": "from"}):
    index: _Count
    at: Instant
    by: str
    address: str
    action: str
    subject: str
    detail: str
    outcome: Annotated[str, msgspec.Meta(min_length=1)]
    job_id: str = ""
    chain: _ExportedLink | None = None


_decoder = msgspec.json.Decoder(_Exported)


def entry_json(entry: AuditEntry) -> dict[str, Any]:
    """Return everything that is needed to verify the entry."""
    chain = None
    if link := entry.chain:
        chain = msgspec.structs.asdict(link) | {"previous_at": iso_utc(link.previous_at)}
    return {
        "index": entry.index,
        "at": iso_utc(entry.at),
        "by": entry.by,
        "from": entry.address,
        "action": entry.action,
        "subject": entry.subject,
        "detail": entry.detail,
        "outcome": entry.outcome or DONE,
        "job_id": entry.job_id,
        "chain": chain,
    }


def parse_entry(line: bytes) -> AuditEntry:
    """Parse the JSON of `entry_json`, ignoring unknown fields. Raises ValueError."""
    read = _decoder.decode(line)
    times = [read.at, *([read.chain.previous_at] if read.chain else [])]
    if any(time.utcoffset() for time in times):
        raise ValueError("times must be in UTC")
    link = ChainLink(**msgspec.structs.asdict(read.chain)) if read.chain else msgspec.UNSET
    outcome = "" if read.outcome == DONE else read.outcome
    fields: dict[str, Any] = {**msgspec.structs.asdict(read), "outcome": outcome, "chain": link}
    return AuditEntry(**fields)
