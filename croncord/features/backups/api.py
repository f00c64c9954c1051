"""Streaming download of a backup."""

from aiohttp import web

from croncord.features.backups.operations import BACK_UP, BackupRequest
from croncord.features.backups.service import BackupService
from croncord.web.api.endpoint import Call, handles
from croncord.web.stream import send_bytes


@handles(BACK_UP)
async def backup(call: Call[BackupRequest]) -> web.StreamResponse:
    order = call.input.body
    pieces = await call.services.get(BackupService).begin(call.caller, order)
    await call.services.audit_events.record(
        call.caller, "cluster.backup", "cluster", order.contents
    )
    headers = {
        "Content-Type": "application/octet-stream",
        "Content-Disposition": 'attachment; filename="croncord.backup"',
    }
    return await send_bytes(call.request, web.StreamResponse(headers=headers), pieces)
