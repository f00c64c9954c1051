"""Requests and responses on the wire, against servers that send exact bytes."""

import asyncio
import gzip
import os
import socket
import ssl
import struct
from contextlib import ExitStack, asynccontextmanager, suppress

import pytest
from aiohttp import web
from yarl import URL

from croncord import errors
from croncord.client.bodies import PIECE_BYTES, form_body
from croncord.client.connection import Connection
from croncord.client.http import Transport
from croncord.net.proxies import Proxy
from croncord.operations import Input, Operation
from croncord.tls.trust import client_context
from tests.support.certificates import write_files
from tests.support.waiting import HANG_SECONDS

GET, POST = (Operation(f"{method} /x", Input, bytes, "") for method in ("GET", "POST"))
OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
GZIP = OK + b"content-encoding: gzip\r\n\r\n"


@asynccontextmanager
async def server(respond, tls=None):
    """Yield the URL of a server that calls `respond` with each request's head and the streams."""

    async def handle(reader, writer):
        tasks.append(asyncio.current_task())
        try:
            with suppress(asyncio.CancelledError):
                await respond(await reader.readuntil(b"\r\n\r\n"), reader, writer)
        finally:
            writer.transport.abort()

    tasks = []
    listener = await asyncio.start_server(handle, "127.0.0.1", 0, ssl=tls)
    try:
        yield URL(
            f"{'https' if tls else 'http'}://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        )
    finally:
        listener.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks)


def sending(data, *, then_waits=False):
    async def respond(_head, reader, writer):
        writer.write(data)
        if then_waits:
            await reader.read()

    return respond


def client(url, **more):
    return Transport(Connection(urls=(url,), token="secret", **more), patience_seconds=0)


async def streamed(url, quiet_seconds=HANG_SECONDS):
    async with client(url).stream(GET, Input(), quiet_seconds=quiet_seconds) as pieces:
        return [it async for it in pieces]


@pytest.mark.parametrize(
    "response",
    [
        OK + b"content-length: 4\r\n\r\nbodyextra",
        CHUNKED + b"1;name=value\r\nb\r\n03\r\nody\r\n0\r\nTrailer: x\r\n\r\n",
        b"HTTP/1.1 103 Early Hints\r\nLink: </>\r\n\r\nHTTP/1.1 200\nContent-Length:4\n\nbody",
    ],
)
async def test_a_body_ends_where_its_headers_say(response):
    async with server(sending(response, then_waits=True)) as url:
        assert (await client(url).call(GET, Input())).json == b"body"


@pytest.mark.parametrize(
    "response",
    [b"HTTP/1.0 200 OK\r\n\r\nbody", GZIP + gzip.compress(b"bo") + gzip.compress(b"dy")],
    ids=["plain", "gzip"],
)
async def test_a_body_without_a_length_ends_with_the_connection(response):
    async with server(sending(response)) as url:
        assert b"".join(await streamed(url)) == b"body"


async def test_status_204_has_no_body():
    async with server(sending(b"HTTP/1.1 204 No Content\r\n\r\n", then_waits=True)) as url:
        assert (await client(url).call(POST, Input())).json == b""


@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (b"", "closed the connection"),
        (OK + b"Content-Le", "closed the connection"),
        (OK + b"Content-Length: 5\r\n\r\nbody", "closed the connection"),
        (CHUNKED + b"4\r\nbody\r\n", "closed the connection"),
        (b"SSH-2.0-OpenSSH\r\n", "not valid HTTP"),
        (OK + b"Content-Length: -1\r\n\r\n", "not valid HTTP"),
        (OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab", "not valid HTTP"),
        (OK + b"Transfer-Encoding: gzip\r\n\r\n", "not valid HTTP"),
        (OK + b"A" * 70_000, "not valid HTTP"),
        (CHUNKED + b"-4\r\nbody\r\n0\r\n\r\n", "not valid HTTP"),
        (CHUNKED + b"3\r\nbody\r\n0\r\n\r\n", "not valid HTTP"),
        (GZIP + b"body", "cannot be decompressed"),
        (GZIP + gzip.compress(b"body")[:-1], "cannot be decompressed"),
    ],
    ids=range(13),
)
async def test_an_incomplete_or_invalid_response_is_never_a_success(response, cause):
    async with server(sending(response)) as url:
        with pytest.raises(errors.Unreachable, match=cause):
            await streamed(url)
        with pytest.raises(errors.OutcomeUnknown):
            await client(url).call(POST, Input())


async def test_a_reset_is_not_the_end_of_a_body_but_earlier_data_arrives():
    async def respond(_head, _reader, writer):
        writer.write(OK + b"\r\nbody")
        linger = struct.pack("ii", 1, 0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)

    async with server(respond) as url:
        stream = client(url).stream(GET, Input(), quiet_seconds=HANG_SECONDS)
        with pytest.raises(errors.Unreachable, match="was lost: Connection reset"):  # noqa: PT012
            async with stream as pieces:
                assert await anext(pieces) == b"body"
                await anext(pieces)


@pytest.mark.parametrize("response", [b"", CHUNKED, CHUNKED + b"4\r\nbo"])
async def test_an_unresponsive_server_times_out(response):
    async with server(sending(response, then_waits=True)) as url:
        with pytest.raises(errors.Unreachable, match=r"no data was received for 0\.05 s"):
            await streamed(url, quiet_seconds=0.05)


async def test_a_compressed_stream_arrives_while_it_is_sent(aiohttp_server):
    async def events(request):
        assert request.headers["Accept-Encoding"] == "gzip"
        response = web.StreamResponse(headers={"Content-Encoding": "gzip"})
        await response.prepare(request)
        await response.write(gzip.compress(b"first")[:-8])
        await has_arrived.wait()
        return response

    has_arrived, app = asyncio.Event(), web.Application()
    app.router.add_get("/x", events)
    url = (await aiohttp_server(app)).make_url("")
    async with client(url).stream(GET, Input(), quiet_seconds=HANG_SECONDS) as pieces:
        assert await anext(pieces) == b"first"
    has_arrived.set()


@pytest.mark.parametrize("size", [3 * PIECE_BYTES, 3 * PIECE_BYTES + 1])
async def test_decompression_yields_pieces_of_limited_size(size):
    async with server(sending(GZIP + gzip.compress(bytes(size)))) as url:
        sizes = [*map(len, await streamed(url))]
    assert (sum(sizes), max(sizes)) == (size, PIECE_BYTES)


async def test_a_refusal_ends_an_upload_that_the_server_does_not_read():
    async def respond(_head, _reader, writer):
        writer.write(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n")
        await asyncio.Event().wait()

    async with server(respond) as url:
        with pytest.raises(errors.TooLarge):
            await client(url).call(POST, Input(), body=bytes(32 * 2**20))


@pytest.mark.parametrize("is_pipe", [False, True])
async def test_a_form_arrives_with_its_files(aiohttp_server, tmp_path, is_pipe):
    async def receive(request):
        async for part in await request.multipart():
            received.append((part.name, part.filename, await part.read()))
        assert (request.content_length is None) == is_pipe
        return web.Response()

    received, app = [], web.Application()
    app.router.add_post("/x", receive)
    url = (await aiohttp_server(app)).make_url("")
    path, data = tmp_path / 'größe "1".csv', os.urandom(PIECE_BYTES + 1)
    if is_pipe:
        os.mkfifo(path)
        writing = asyncio.get_running_loop().run_in_executor(None, path.write_bytes, data)
    else:
        path.write_bytes(data)
    await client(url).call(POST, Input(), form={"text": "ä\r\n", "file": path})
    assert received == [("text", None, "ä\r\n".encode()), ("file", path.name, data)]
    if is_pipe:
        await writing


async def test_a_file_that_shrinks_is_not_sent_as_if_complete(tmp_path):
    (path := tmp_path / "data").write_bytes(b"long")
    with ExitStack() as files:
        body = form_body({"file": path}, files)
        path.write_bytes(b"s")
        with pytest.raises(errors.ConfigError, match="became shorter"):
            [it async for it in body.pieces()]


async def test_a_header_cannot_contain_a_line_break():
    stream = client(URL("http://127.0.0.1:1")).stream(
        GET, Input(), quiet_seconds=1, headers={"Last-Event-ID": "1\rX: y"}
    )
    with pytest.raises(ValueError, match="line break"):
        await stream.__aenter__()


async def test_plain_http_loads_no_cas(monkeypatch):
    monkeypatch.delattr("croncord.client.sending.tls_context")
    async with server(sending(OK + b"\r\n")) as url:
        await client(url).call(GET, Input())


async def test_every_address_of_a_name_is_tried(monkeypatch):
    async with server(sending(OK + b"\r\nbody")) as url:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            addresses = (closed.getsockname(), (url.host, url.port))
            found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", it) for it in addresses]
            monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
            assert await streamed(url.with_host("node.test")) == [b"body"]


@pytest.mark.parametrize("proxy_has_tls", [False, True])
async def test_a_tunnel_keeps_the_token_from_the_proxy_and_its_password_from_the_node(
    tmp_path, proxy_has_tls
):
    async def node(head, reader, writer):
        heads.append(head)
        await sending(OK + b"Content-Length: 4\r\n\r\nbody", then_waits=True)(head, reader, writer)

    async def copy(reader, writer):
        with suppress(OSError):
            while data := await reader.read(PIECE_BYTES):
                writer.write(data)

    async def tunnel(head, reader, writer):
        heads.append(head)
        from_node, to_node = await asyncio.open_connection(url.host, url.port)
        writer.write(OK + b"\r\n")
        try:
            await asyncio.gather(copy(reader, to_node), copy(from_node, writer))
        finally:
            to_node.transport.abort()

    heads, files, tls = [], write_files(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)
    async with server(node, tls) as url, server(tunnel, tls if proxy_has_tls else None) as proxy:
        through = client(
            url,
            tls=client_context(files.ca, system_cas=False),
            proxies={url: Proxy("https_proxy", proxy, "Basic password")},
        )
        assert (await through.call(GET, Input())).json == b"body"
    assert heads[0].startswith(f"CONNECT 127.0.0.1:{url.port} HTTP/1.1\r\n".encode())
    assert [(b"password" in it, b"secret" in it) for it in heads] == [(True, False), (False, True)]


async def test_a_host_name_is_resolved_or_reported_as_invalid():
    async with server(sending(OK + b"\r\nbody")) as url:
        assert await streamed(url.with_host("localhost")) == [b"body"]
    with pytest.raises(errors.Unreachable, match="the host name is not valid"):
        await streamed(URL(f"http://{'a' * 64}.test"))
