"""`/api/v1/runs/{run}/files`: listing and download of a run's artifacts."""

from urllib.parse import quote

from aiohttp import web

from croncord.features.artifacts.operations import (
    DOWNLOAD_ARTIFACT,
    LIST_ARTIFACTS,
    FileList,
    FileQuery,
    FilesQuery,
)
from croncord.operations.runs import RunView
from croncord.protocol.artifacts import StoredFiles
from croncord.web.api.endpoint import Call, handles, json_response
from croncord.web.api.logs import prefetch_first
from croncord.web.stream import send_bytes


@handles(LIST_ARTIFACTS)
async def list_files(call: Call[FilesQuery]) -> web.Response:
    stored, _ = await _find(call)
    listing = await stored.listing()
    return json_response(FileList(items=listing.files, left_out=listing.left_out))


@handles(DOWNLOAD_ARTIFACT)
async def download(call: Call[FileQuery]) -> web.StreamResponse:
    """Send a file as an attachment, so that a browser never renders it as a page of this site."""
    stored, run = await _find(call)
    file, at = (await stored.listing()).find(call.input.path)
    saved_as = quote(file.name.rpartition("/")[2], safe="")
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/octet-stream",
            "Content-Disposition": f"attachment; filename*=UTF-8''{saved_as}",
            "Content-Security-Policy": "default-src 'none'; sandbox",
        }
    )
    response.content_length = file.size
    if call.request.method == "HEAD":
        await response.prepare(call.request)
        return response
    pieces = await prefetch_first(stored.contents(file, at))
    attempt = run.attempt if call.input.attempt is None else call.input.attempt
    what = f"artifact {file.name} of attempt {attempt}" if attempt else f"input file {file.name}"
    await call.services.audit_events.record_download(call.caller, run, what)
    return await send_bytes(
        call.request,
        response,
        pieces,
        check=lambda: call.services.runs.require_visible(call.caller, run.id, run.job_id),
    )


async def _find(call: Call[FilesQuery] | Call[FileQuery]) -> tuple[StoredFiles, RunView]:
    return await call.services.runs.files(
        call.caller, call.input.run, attempt=call.input.attempt, stale=bool(call.input.stale)
    )
