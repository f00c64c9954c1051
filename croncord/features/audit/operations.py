"""API operations for the audit log."""

from datetime import datetime
from typing import Literal

import msgspec

from croncord.domain.audit.verification import ChainReport
from croncord.operations import Input, Operation, Time, View

NDJSON = "application/x-ndjson"
CSV = "text/csv"


class AuditQuery(Input, frozen=True, kw_only=True):
    since: datetime | None = None
    """Inclusive."""
    until: datetime | None = None
    """Exclusive."""
    by: str = ""
    """`user:ada`, or only `ada`."""
    subject: str = ""
    """`job:backup`, or only `backup`."""
    action: str = ""
    """`job.edit`, or only `job`."""
    limit: int = 100
    cursor: str = ""
    format: Literal["", "json", "ndjson", "csv"] = ""
    """`ndjson` and `csv` export all entries, as does an `Accept` header with their type."""


class VerifyQuery(Input, frozen=True, kw_only=True):
    anchor: tuple[str, ...] = ()


class ChainView(View, frozen=True, kw_only=True):
    """An entry's place in the hash chain. `previous` is the hash of the entry before it."""

    sequence: int
    previous: str
    previous_at: Time
    hash: str


class AuditView(View, frozen=True, kw_only=True, rename={"address": "from"}):
    """An audit log entry. `outcome` is `done`, or the reason why the change was rejected.

    `chain` is null for entries from before the hash chain, and for callers that are not admins.
    """

    index: int
    at: Time
    by: str
    address: str
    """The client's IP address. Shown only to admins."""
    action: str
    subject: str
    detail: str
    outcome: str
    job_id: str
    chain: ChainView | None


class AuditPage(View, frozen=True, kw_only=True):
    """A page of audit log entries, newest first.

    A page can have fewer than `limit` entries even if more follow, so check `next_cursor`.
    """

    items: list[AuditView]
    next_cursor: str | None


class MemberVerification(msgspec.Struct, frozen=True, kw_only=True):
    """The report of one member, or the `error` that prevented it."""

    node: str
    report: ChainReport | None
    error: str | None


class Verification(msgspec.Struct, frozen=True, kw_only=True):
    """The result of verifying the audit log.

    `intact` is true if every member was verified and none has a problem. Only then is there an
    `anchor` to keep for the next verification.
    """

    intact: bool
    anchor: str | None
    members: list[MemberVerification]


LIST_AUDIT = Operation(
    "GET /api/v1/audit",
    AuditQuery,
    AuditPage,
    "List audit log entries, newest first",
    media=(NDJSON, CSV),
)
VERIFY_AUDIT = Operation(
    "GET /api/v1/audit/verify",
    VerifyQuery,
    Verification,
    "Verify the hash chain of the audit log on every member",
    role="admin",
)
