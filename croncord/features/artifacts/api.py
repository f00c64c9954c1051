"""`/api/v1/runs/{run}/files`: listing and download of a run's artifacts."""

from urllib.parse import quote

import msgspec
from aiohttp import web

from croncord.operations import Json
from croncord.protocol.artifacts import KeptFile, LeftOutFile, StoredFiles
from croncord.web.api.endpoint import Call, Endpoint, ReadQuery, json_response
from croncord.web.api.logs import Count, prefetch_first
from croncord.web.stream import send_bytes

FILES = "/api/v1/runs/{run}/files"


class FilesQuery(ReadQuery, frozen=True, kw_only=True):
    """Selects the attempt."""

    attempt: Count | None = None


class FileList(msgspec.Struct, frozen=True, kw_only=True):
    """The artifacts of one attempt of a run.

    `left_out` lists the first few files that were not stored.
    """

    items: tuple[KeptFile, ...]
    left_out: tuple[LeftOutFile, ...]
    """The run record has the total number of files that were not stored."""


async def list_files(call: Call[FilesQuery]) -> web.Response:
    stored, _ = await _find(call)
    listing = await stored.listing()
    return json_response(FileList(items=listing.files, left_out=listing.left_out))


async def download(call: Call[FilesQuery]) -> web.StreamResponse:
    """Send a file as an attachment, so that a browser never renders it as a page of this site."""
    stored, run = await _find(call)
    file, at = (await stored.listing()).find(call.part("path"))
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
    attempt = run["attempt"] if call.query.attempt is None else call.query.attempt
    what = f"artifact {file.name} of attempt {attempt}" if attempt else f"input file {file.name}"
    await call.services.audit_events.record_download(call.caller, run, what)
    return await send_bytes(
        call.request,
        response,
        pieces,
        check=lambda: call.services.runs.require_visible(call.caller, run["id"], run["job_id"]),
    )


async def _find(call: Call[FilesQuery]) -> tuple[StoredFiles, Json]:
    return await call.services.runs.files(
        call.caller, call.part("run"), attempt=call.query.attempt, stale=bool(call.query.stale)
    )


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=FILES,
        handler=list_files,
        summary="List a run's artifacts",
        query=FilesQuery,
        answer=FileList,
    ),
    Endpoint(
        method="GET",
        path=FILES + "/{path}",
        handler=download,
        summary="Download an artifact. The path can contain slashes",
        query=FilesQuery,
        answer=bytes,
        media=("application/octet-stream",),
    ),
)
