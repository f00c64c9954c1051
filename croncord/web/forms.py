"""Parsing of URL-encoded and multipart forms, including file uploads."""

import asyncio
import tempfile
from collections.abc import AsyncGenerator, Awaitable, Callable
from functools import partial
from typing import IO, Final, NamedTuple

from aiohttp import BodyPartReader, web
from aiohttp.http_exceptions import BadHttpMessage
from multidict import MultiDict, MultiDictProxy
from yarl import query_to_pairs

from croncord.errors import Malformed, StoreError, TooLarge
from croncord.service.runs.input_files import BYTES_MAX, InputFile, file_name
from croncord.text.os_errors import os_error_text
from croncord.text.parsing import size_text
from croncord.web.bodies.incoming import BODY, SMALL_BYTES

MULTIPART: Final = "multipart/form-data"
CARRIED_PATH: Final = "carried_path"
"""The field of a sign-in form that precedes the fields of an interrupted form."""
FILES_BYTES_MAX: Final = 2 * 2**20
"""Total size limit for the files of a form. A field may have a lower limit."""
PIECE_SECONDS: Final = 60.0
"""Timeout for receiving each chunk of an input file."""
_CHUNK_BYTES: Final = 2**16
_STARTS_RUN: Final = frozenset(
    (
        "/jobs/{job}/run",
        "/api/v1/jobs/{job}/run",
        "/api/v1/runs/{run}/continue",
        "/api/v1/start/{job_id}/{key}",
    )
)


class BodyLimit(NamedTuple):
    """Size limit for a form, and the hint for a form that exceeds it."""

    size: int
    hint: str

    def check(self, size: int | None) -> None:
        """Raise TooLarge if a declared or received size exceeds the limit."""
        if size is not None and size > self.size:
            raise TooLarge(f"the form is larger than {size_text(self.size)}", hint=self.hint)


SIGN_IN_LIMIT: Final = BodyLimit(SMALL_BYTES, "Enter only your username and password, or a token.")
ANONYMOUS_LIMIT: Final = BodyLimit(4 * 2**20, "Sign in, then send the form again.")
NO_FILES_LIMIT: Final = BodyLimit(4 * 2**20, "The job has no file parameter. Omit the files.")
_PAGE_LIMIT: Final = BodyLimit(
    64 * 2**20, "The limit is 1 MiB for a script and 2 MiB for a calendar file."
)
_RUN_LIMIT: Final = BodyLimit(
    BYTES_MAX + NO_FILES_LIMIT.size,
    f"The limit for input files is {BYTES_MAX // 2**20} MiB per run.",
)


class Upload(NamedTuple):
    """An uploaded file."""

    filename: str
    size: int
    data: bytes
    """Empty if the file exceeds the size limit, or if it is an input file for a run."""
    file: IO[bytes] | None = None
    """Temporary file with the content of an input file."""


Form = MultiDictProxy[str | Upload]
_FORM: web.RequestKey[Form | None] = web.RequestKey("form")
_LIMIT: web.RequestKey[BodyLimit] = web.RequestKey("form_limit", BodyLimit)
_STORED: web.RequestKey[list[IO[bytes]]] = web.RequestKey("stored", list)


def limit_form(request: web.Request, limit: BodyLimit) -> None:
    """Lower the limit for the request's form, before the form is read."""
    request[_LIMIT] = limit


async def form_of(request: web.Request, *, keeps_run_files: bool = True) -> Form:
    """Return the request's form, or an empty form if it has none.

    An oversized file does not fail the request, so that the page can show a field error and keep
    the other input. If `keeps_run_files` is false (for anonymous callers), only the names of input
    files are kept. Raises TooLarge, Malformed, NoRoom.
    """
    if _FORM not in request:
        request[_FORM] = None  # after a failure, the rest of the body must not count as a form
        is_multipart = request.content_type == MULTIPART and request.method in (
            "POST",
            "PUT",
            "PATCH",
        )
        async with request[BODY].receiving("the form"):
            if is_multipart:
                fields = await _parts(request, keeps_run_files=keeps_run_files)
            else:
                fields = await _pairs(request)
        request[_FORM] = MultiDictProxy(fields)
    if (form := request[_FORM]) is None:
        raise Malformed("the form is incomplete")
    return form


def has_input_files(request: web.Request) -> bool:
    """Return whether the form may contain input files, which can be large and slow."""
    return starts_run(request) and request.content_type == MULTIPART


def starts_run(request: web.Request) -> bool:
    """Return whether the request's route starts a run."""
    resource = request.match_info.route.resource
    return resource is not None and resource.canonical in _STARTS_RUN


def files_of(form: Form, prefix: str = "") -> dict[str, InputFile]:
    """Return the input files whose field name starts with `prefix`, by the rest of the name."""
    return {
        name.removeprefix(prefix): InputFile(file_name(value.filename), pieces_of(value.file))
        for name, value in form.items()
        if isinstance(value, Upload) and value.file is not None and name.startswith(prefix)
    }


async def pieces_of(file: IO[bytes]) -> AsyncGenerator[bytes, None]:
    """Yield the content of a file in chunks, from the start."""
    await asyncio.to_thread(file.seek, 0)
    while chunk := await asyncio.to_thread(file.read, 4 * _CHUNK_BYTES):
        yield chunk


async def store(
    request: web.Request, read: Callable[[], Awaitable[bytes]], max_bytes: int = BYTES_MAX
) -> tuple[IO[bytes], int]:
    """Copy the data from `read` to a temporary file, and return the file and its size.

    The file exists until the request ends. Raises TooLarge, NoRoom, Malformed if the upload stalls,
    and StoreError if this node cannot write the file.
    """
    size = 0
    if request.content_type != MULTIPART and (request.content_length or 0) > max_bytes:
        raise _files_too_large()
    await request[BODY].reserve(_CHUNK_BYTES)
    try:
        file: IO[bytes] = await asyncio.to_thread(tempfile.TemporaryFile)
        request[_STORED] = [*request.get(_STORED, ()), file]
        while True:
            async with asyncio.timeout(PIECE_SECONDS):
                chunk = await read()
            if not chunk:
                return file, size
            size += len(chunk)
            if size > max_bytes:
                raise _files_too_large()
            _check_received(request)
            await asyncio.to_thread(file.write, chunk)
    except TimeoutError:
        raise Malformed(f"the upload stalled for {PIECE_SECONDS:.0f} seconds") from None
    except OSError as error:
        raise StoreError(f"this node cannot store the file: {os_error_text(error)}") from error


def _files_too_large() -> TooLarge:
    return TooLarge(f"the input files exceed the limit of {BYTES_MAX // 2**20} MiB per run")


def _limit_of(request: web.Request) -> BodyLimit:
    return request.get(_LIMIT) or (_RUN_LIMIT if starts_run(request) else _PAGE_LIMIT)


def _check_received(request: web.Request) -> None:
    """Enforce the limit for a body that is chunked or compressed."""
    _limit_of(request).check(request.content.total_bytes)


def discard_form(request: web.Request) -> None:
    """Forget the request's form, and close its temporary files, which deletes them."""
    request[_FORM] = None
    for file in request.get(_STORED, ()):
        file.close()


async def _pairs(request: web.Request) -> MultiDict[str | Upload]:
    body = request[BODY]
    at_most = request.client_max_size
    if (size := request.content_length or 0) > at_most:
        raise web.HTTPRequestEntityTooLarge(at_most, size)
    is_form = request.content_type in ("", "application/x-www-form-urlencoded")
    if not is_form or request.method not in request.POST_METHODS:
        return MultiDict()
    if _limit_of(request) is SIGN_IN_LIMIT:
        start = await body.read(SIGN_IN_LIMIT.size)
        if f"{CARRIED_PATH}=".encode() not in start:
            SIGN_IN_LIMIT.check(len(start))
    data = await body.read(at_most)
    if len(data) > at_most:
        raise web.HTTPRequestEntityTooLarge(at_most, len(data))
    if data.count(b"&") >= request.client_max_fields:
        raise _too_many_fields(request)
    charset = request.charset or "utf-8"
    try:
        return MultiDict(query_to_pairs(data.rstrip().decode(charset), encoding=charset))
    except (ValueError, LookupError) as error:
        raise Malformed(f"cannot parse the form: {error}") from None


def _too_many_fields(request: web.Request) -> TooLarge:
    return TooLarge(f"the form has more than {request.client_max_fields:,} fields")


async def _parts(request: web.Request, *, keeps_run_files: bool) -> MultiDict[str | Upload]:
    fields: MultiDict[str | Upload] = MultiDict()
    is_for_run = has_input_files(request)
    run_bytes_left = BYTES_MAX
    text_bytes = 0
    file_bytes_left = FILES_BYTES_MAX
    _limit_of(request).check(request.content_length)
    # A form with input files can take minutes, so it reserves room for long text only if it has any.
    await request[BODY].reserve(
        _CHUNK_BYTES if is_for_run else request.client_max_size + file_bytes_left
    )
    try:
        async for part in await request.multipart():
            if not isinstance(part, BodyPartReader) or part.name is None:
                raise Malformed("a form field has no name")
            if len(fields) == request.client_max_fields:
                raise _too_many_fields(request)
            text_bytes += len(part.name) + len(part.filename or "")
            await _admit_text(request, text_bytes)
            if part.filename is None:
                text = bytearray()
                while chunk := await part.read_chunk(_CHUNK_BYTES):
                    text += chunk
                    text_bytes += len(chunk)
                    await _admit_text(request, text_bytes)
                fields.add(part.name, text.decode(part.get_charset("utf-8")))
            elif not part.filename:  # an empty file input
                await _read(request, part, 0)
            elif not is_for_run:
                data, size = await _read(request, part, file_bytes_left)
                file_bytes_left -= len(data)
                fields.add(part.name, Upload(part.filename, size, data))
            elif keeps_run_files:
                with request[BODY].untimed():
                    file, size = await store(
                        request, partial(part.read_chunk, _CHUNK_BYTES), run_bytes_left
                    )
                run_bytes_left -= size
                fields.add(part.name, Upload(part.filename, size, b"", file))
            else:
                await _read(request, part, 0)
                fields.add(part.name, Upload(part.filename, 0, b""))
    except (ValueError, LookupError, BadHttpMessage) as error:
        cause = error.message if isinstance(error, BadHttpMessage) else error
        raise Malformed(f"cannot parse the form: {cause}") from None
    return fields


async def _admit_text(request: web.Request, size: int) -> None:
    """Return when the form may have `size` bytes of names and values. Raises TooLarge, NoRoom."""
    _check_received(request)
    if size > request.client_max_size:
        raise TooLarge("the text in the form is larger than 2 MiB")
    if size > SMALL_BYTES:
        await request[BODY].reserve(request.client_max_size)


async def _read(request: web.Request, part: BodyPartReader, at_most: int) -> tuple[bytes, int]:
    """Return the content of a part (empty if larger than `at_most` bytes) and its size."""
    data = bytearray()
    size = 0
    while chunk := await part.read_chunk(_CHUNK_BYTES):
        size += len(chunk)
        _check_received(request)
        if size <= at_most:
            data += chunk
    return bytes(data) if size <= at_most else b"", size
