"""`/api/v1/audit`: the audit log as JSON pages, or as a full NDJSON or CSV export."""

import csv
import io
import json
import re
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from datetime import datetime
from typing import Literal

import msgspec
from aiohttp import web

from croncord.domain.audit.entry import AuditFilter
from croncord.domain.audit.verification import parse_anchor
from croncord.domain.model import Value
from croncord.features.audit.service import AuditService
from croncord.features.audit.verification import AuditVerifier, Verification
from croncord.operations import Json, Time, View
from croncord.text.printable import printable
from croncord.web.api.endpoint import Call, Endpoint, json_response
from croncord.web.stream import send_bytes

NDJSON, CSV = "application/x-ndjson", "text/csv"
COLUMNS = ("index", "at", "by", "from", "action", "subject", "detail", "outcome")
_BEFORE_FORMULA = re.compile(r'(^|;)(?=[ "]*[-=+@])')
"""In many locales, a spreadsheet also starts a new cell at a semicolon."""


class AuditQuery(Value, frozen=True, kw_only=True):
    """Filters, pagination and format for the audit log."""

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


class VerifyQuery(Value, frozen=True, kw_only=True):
    """Anchors from earlier verifications, which the audit log must still contain."""

    anchor: tuple[str, ...] = ()


class ChainView(View, frozen=True, kw_only=True):
    """An entry's place in the hash chain. `previous` is the hash of the entry before it."""

    sequence: int
    previous: str
    previous_at: Time
    hash: str


class AuditView(View, frozen=True, kw_only=True, rename={"address": "from"}):
    """An audit log entry. `outcome` is `done`, or the reason why the change was rejected.

    `chain` is null for entries from before feature level 4, and for callers that are not admins.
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


async def list_entries(call: Call[AuditQuery]) -> web.StreamResponse:
    query = call.query
    where = AuditFilter(
        since=query.since,
        until=query.until,
        by=query.by,
        subject=query.subject,
        action=query.action,
    )
    kind = query.format or _accepted(call.request)
    if kind in ("ndjson", "csv"):
        call.caller.require("viewer")
        filters = msgspec.structs.asdict(where).items()
        detail = "; ".join((kind, *(f"{name} {str(it)[:200]}" for name, it in filters if it)))
        if call.request.method != "HEAD":
            await call.services.audit_events.record(call.caller, "audit.export", "cluster", detail)
        entries = call.services.get(AuditService).all(call.caller, where)
        headers = {
            "Content-Type": NDJSON if kind == "ndjson" else f"{CSV}; charset=utf-8",
            "Content-Disposition": f'attachment; filename="audit.{kind}"',
        }
        lines = _ndjson(entries) if kind == "ndjson" else _csv(entries)
        return await send_bytes(call.request, web.StreamResponse(headers=headers), lines)
    page = await call.services.get(AuditService).page(
        call.caller, where, limit=query.limit, cursor=query.cursor
    )
    return json_response(page)


async def verify(call: Call[VerifyQuery]) -> web.Response:
    anchors = [parse_anchor(text) for text in call.query.anchor]
    return json_response(await call.services.get(AuditVerifier).verify(call.caller, anchors))


def _accepted(request: web.Request) -> str:
    accept = request.headers.get("Accept", "")
    return "ndjson" if NDJSON in accept else "csv" if CSV in accept else ""


async def _ndjson(entries: AsyncGenerator[Json, None]) -> AsyncIterator[bytes]:
    async with aclosing(entries):
        async for entry in entries:
            yield json.dumps(entry, separators=(",", ":")).encode() + b"\n"  # ASCII only


async def _csv(entries: AsyncGenerator[Json, None]) -> AsyncIterator[bytes]:
    yield _row(COLUMNS)
    async with aclosing(entries):
        async for entry in entries:
            yield _row([_cell(str(entry[name])) for name in COLUMNS])


def _row(cells: tuple[str, ...] | list[str]) -> bytes:
    text = io.StringIO()
    csv.writer(text).writerow(cells)
    return text.getvalue().encode()


def _cell(text: str) -> str:
    """Escape text against spreadsheet formula injection and terminal control sequences."""
    return _BEFORE_FORMULA.sub(r"\1'", printable(text))


ENDPOINTS = (
    Endpoint(
        method="GET",
        path="/api/v1/audit",
        handler=list_entries,
        summary="List audit log entries, newest first",
        query=AuditQuery,
        answer=AuditPage,
        media=(NDJSON, CSV),
    ),
    Endpoint(
        method="GET",
        path="/api/v1/audit/verify",
        handler=verify,
        summary="Verify the hash chain of the audit log on every member",
        role="admin",
        query=VerifyQuery,
        answer=Verification,
    ),
)
