"""`/api/v1/audit`: the audit log as JSON pages, or as a full NDJSON or CSV export."""

import csv
import io
import json
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing

import msgspec
from aiohttp import web

from croncord.domain.audit.entry import AuditFilter
from croncord.domain.audit.verification import parse_anchor
from croncord.features.audit.operations import (
    CSV,
    LIST_AUDIT,
    NDJSON,
    VERIFY_AUDIT,
    AuditQuery,
    AuditView,
    VerifyQuery,
)
from croncord.features.audit.service import AuditService
from croncord.features.audit.verification import AuditVerifier
from croncord.text.printable import printable
from croncord.web.api.endpoint import Call, handles, json_response
from croncord.web.stream import send_bytes

COLUMNS = ("index", "at", "by", "from", "action", "subject", "detail", "outcome")
_BEFORE_FORMULA = re.compile(r'(^|;)(?=[ "]*[-=+@])')
"""In many locales, a spreadsheet also starts a new cell at a semicolon."""
_LINES_AT_ONCE = 100


@handles(LIST_AUDIT)
async def list_entries(call: Call[AuditQuery]) -> web.StreamResponse:
    query = call.input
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
        head, line_of = (b"", _json_line) if kind == "ndjson" else (_row(COLUMNS), _csv_line)
        lines = _pieces(head, entries, line_of)
        return await send_bytes(call.request, web.StreamResponse(headers=headers), lines)
    page = await call.services.get(AuditService).page(
        call.caller, where, limit=query.limit, cursor=query.cursor
    )
    return json_response(page)


@handles(VERIFY_AUDIT)
async def verify(call: Call[VerifyQuery]) -> web.Response:
    anchors = [parse_anchor(text) for text in call.input.anchor]
    return json_response(await call.services.get(AuditVerifier).verify(call.caller, anchors))


def _accepted(request: web.Request) -> str:
    accept = request.headers.get("Accept", "")
    if NDJSON in accept:
        return "ndjson"
    return "csv" if CSV in accept else ""


async def _pieces(
    head: bytes, entries: AsyncGenerator[AuditView, None], line_of: Callable[[AuditView], bytes]
) -> AsyncIterator[bytes]:
    """Join the lines, because sending a piece costs more than making a line."""
    lines = [head]
    async with aclosing(entries):
        async for entry in entries:
            lines.append(line_of(entry))
            if len(lines) == _LINES_AT_ONCE:
                yield b"".join(lines)
                lines = []
    yield b"".join(lines)


def _json_line(entry: AuditView) -> bytes:
    text = json.dumps(msgspec.to_builtins(entry), separators=(",", ":"))  # ASCII only
    return text.encode() + b"\n"


def _csv_line(entry: AuditView) -> bytes:
    fields = msgspec.to_builtins(entry)
    return _row([_cell(str(fields[name])) for name in COLUMNS])


def _row(cells: tuple[str, ...] | list[str]) -> bytes:
    text = io.StringIO()
    csv.writer(text).writerow(cells)
    return text.getvalue().encode()


def _cell(text: str) -> str:
    """Escape text against spreadsheet formula injection and terminal control sequences.

    A formula gets a leading `'`, and control characters are written as escapes.
    """
    return _BEFORE_FORMULA.sub(r"\1'", printable(text))
