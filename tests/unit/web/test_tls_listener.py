"""The web address of a node with a certificate: what people, programs, nodes and strangers get."""

import asyncio
import contextlib
import functools
import logging
import random
import socket
import ssl

import aiohttp
import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from croncord.errors import ConfigError
from croncord.net import addresses
from croncord.net.addresses import is_own
from croncord.tls.caller import NODE_PROTOCOL
from croncord.web import tls_listener
from croncord.web.listen import listen
from croncord.web.tls_listener import HELLO_BYTES_MAX, sniff_protocol
from tests.support.backend.peer_server import free_port
from tests.support.certificates import NOW, OUTSIDER, node_tls, write_files
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.heavy


@functools.cache
def hello(*protocols):
    """Return the first bytes of a real TLS client."""
    context = ssl.create_default_context()
    if protocols:
        context.set_alpn_protocols(protocols)
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="n1").do_handshake()
    sent = outgoing.read()
    # Its random bytes and its session id are fixed, so that every run tests the same beginning.
    return sent[:11] + bytes(32) + sent[43:44] + bytes(sent[43]) + sent[44 + sent[43] :]


@pytest.mark.parametrize(
    ("begun", "greeting"),
    [
        (b"", None),
        (b"G", "plain"),
        (b"\x00", "plain"),
        (b"\xff" * 9, "plain"),
        (b"\x16", None),
        (b"\x16\x03\x01\x02", None),
        (b"\x16\x03\x01\x00\x02x", None),
        (b"\x16\x03\x01\x00\x02xy", "tls"),
        (b"\x16\x03\x01\xff\xff" + bytes(HELLO_BYTES_MAX), "tls"),
        (hello(), "tls"),
        (hello("h2", "http/1.1"), "tls"),
        (hello(NODE_PROTOCOL, "http/1.1"), "node"),
        (hello()[:-1], None),
    ],
)
def test_a_connection_is_known_by_how_it_begins(begun, greeting):
    assert sniff_protocol(begun) == greeting


@given(st.binary(max_size=300), st.integers(0, 600))
def test_any_beginning_is_known_or_waited_for(noise, cut):
    for begun in (noise, b"\x16\x03\x01" + noise, hello(NODE_PROTOCOL)[:cut] + noise):
        assert sniff_protocol(begun) in {None, "node", "tls", "plain"}


async def show(request):
    certificate = request.transport.get_extra_info("peercert") if request.secure else None
    return web.Response(text=f"{request.scheme} {'certified' if certificate else 'anonymous'}")


@pytest.fixture
async def api(tmp_path):
    """Serve a page over TLS; returns the port."""
    async with contextlib.AsyncExitStack() as stack:

        async def open_api(**options):
            tls = node_tls(tmp_path / "n1", **options)
            app = web.Application()
            app.add_routes([web.get("/", show)])
            port = free_port()
            stack.push_async_callback(await listen(app, "127.0.0.1", port, tls))
            return port, tls

        yield open_api


async def get(url, tls_context):
    async with aiohttp.ClientSession() as session, session.get(url, ssl=tls_context) as answer:
        return await answer.text()


def trusting(files):
    return ssl.create_default_context(cafile=files.ca)


async def show_addresses(request):
    return web.Response(text=f"{request.remote} {request.transport.get_extra_info('sockname')[0]}")


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("has_ipv6", [is_own("::1"), False])
async def test_the_ipv6_wildcard_serves_ipv4_clients_under_their_own_address(
    tmp_path, monkeypatch, scheme, has_ipv6
):
    if not has_ipv6:
        monkeypatch.setattr(addresses, "is_own", lambda _host: False)
    tls, app, port = node_tls(tmp_path), web.Application(), free_port()
    app.add_routes([web.get("/", show_addresses)])
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(await listen(app, "::", port, tls if scheme == "https" else None))
        context = trusting(tls.files)
        assert await get(f"{scheme}://127.0.0.1:{port}", context) == "127.0.0.1 127.0.0.1"
        if has_ipv6:
            assert await get(f"{scheme}://[::1]:{port}", context) == "::1 ::1"


async def test_users_are_served_without_being_asked_for_a_certificate(api):
    port, tls = await api()
    url = f"https://localhost:{port}/"
    assert await get(url, trusting(tls.files)) == "https anonymous"
    with pytest.raises(aiohttp.ClientConnectorCertificateError):
        await get(url, None)


async def test_a_program_that_has_a_certificate_is_not_asked_for_it(api):
    port, tls = await api()
    context = trusting(tls.files)
    context.load_cert_chain(tls.files.cert, tls.files.key)
    assert await get(f"https://127.0.0.1:{port}/", context) == "https anonymous"


async def test_nodes_show_each_other_their_certificates(api, tmp_path):
    port, _ = await api()
    url = f"https://127.0.0.1:{port}/"
    other = node_tls(tmp_path / "n2", "n2")
    assert await get(url, other.contexts.caller) == "https certified"


async def test_a_node_without_a_certificate_of_this_ca_is_refused(api, tmp_path):
    port, tls = await api()
    context = trusting(tls.files)
    context.set_alpn_protocols([NODE_PROTOCOL])
    with pytest.raises(aiohttp.ClientError):
        await get(f"https://127.0.0.1:{port}/", context)
    outsider = write_files(tmp_path / "x", authority=OUTSIDER)
    context.load_cert_chain(outsider.cert, outsider.key)
    with pytest.raises(aiohttp.ClientError):
        await get(f"https://127.0.0.1:{port}/", context)


async def test_versions_before_1_2_are_refused(api):
    port, tls = await api()
    context = trusting(tls.files)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    assert await get(f"https://127.0.0.1:{port}/", context) == "https anonymous"
    assert tls.contexts.web.minimum_version == ssl.TLSVersion.TLSv1_2


async def test_plain_http_gets_the_advice_to_use_https(api):
    port, _ = await api()
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{port}/", headers={"X": "y" * 4000}) as answer,
    ):
        problem = await answer.json()
        assert answer.status == problem["status"] == 400
        assert "HTTPS" in problem["detail"]
        assert "https://" in problem["hint"]


async def test_while_tls_is_allowed_both_are_served(api):
    port, tls = await api(required=False)
    assert await get(f"http://127.0.0.1:{port}/", None) == "http anonymous"
    assert await get(f"https://127.0.0.1:{port}/", trusting(tls.files)) == "https anonymous"


async def test_a_renewed_certificate_is_shown_to_the_next_caller(api, tmp_path):
    port, tls = await api()
    context = trusting(tls.files)

    async def shown():
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        certificate = writer.get_extra_info("peercert")
        writer.close()
        await writer.wait_closed()
        return certificate["serialNumber"]

    first = await shown()
    write_files(tmp_path / "n1", days=200)
    assert await shown() == first
    tls.reload(NOW)
    assert await shown() != first


async def is_closed(reader):
    with contextlib.suppress(ConnectionResetError):
        return await asyncio.wait_for(reader.read(), HANG_SECONDS) is not None
    return True


@pytest.mark.parametrize(
    "garbage",
    [
        b"\x00" * 100,
        b"\x80\x00\x00\x00",
        b"\x16\x03\x01\x00\x05hello",
        b"\x16\x03\x01\x20\x00" + random.Random(1).randbytes(9000),
        b"\x15\x03\x03\x00\x02\x02\x28",
        b"SSH-2.0-OpenSSH_9.2\r\n",
        hello()[:100] + random.Random(2).randbytes(2000),
    ],
)
async def test_garbage_is_let_go_without_a_word_in_the_log(api, garbage, caplog, monkeypatch):
    monkeypatch.setattr(tls_listener, "HANDSHAKE_SECONDS", 600)  # the garbage ends it, not this
    caplog.set_level(logging.INFO)
    port, tls = await api()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.suppress(ConnectionError):
        writer.write(garbage)
        writer.write_eof()
    assert await is_closed(reader)
    writer.close()
    assert await get(f"https://127.0.0.1:{port}/", trusting(tls.files)) == "https anonymous"
    assert caplog.text == ""


@pytest.mark.parametrize("begun", [b"", b"\x16", b"\x16\x03\x01\x02\x00" + bytes(100), hello()])
async def test_a_client_that_does_not_finish_the_handshake_in_time_is_disconnected(
    api, begun, monkeypatch
):
    monkeypatch.setattr(tls_listener, "HANDSHAKE_SECONDS", 0.2)
    port, _ = await api()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(begun)
    assert await is_closed(reader)
    writer.close()


async def test_a_flood_of_idle_connections_is_bounded_and_locks_out_no_client(api, monkeypatch):
    monkeypatch.setattr(tls_listener, "HANDSHAKES_MAX", 10)
    port, tls = await api()
    outsiders = [socket.create_connection(("127.0.0.1", port)) for _ in range(40)]
    assert await get(f"https://127.0.0.1:{port}/", trusting(tls.files)) == "https anonymous"
    let_go = 0
    for outsider in outsiders:
        outsider.setblocking(False)
        with contextlib.suppress(BlockingIOError, ConnectionResetError):
            let_go += outsider.recv(1) == b""
        outsider.close()
    assert let_go >= 30


async def test_an_address_that_is_taken_is_a_clear_error(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(ConfigError, match=f"cannot listen on 127.0.0.1:{port}"):
            await listen(web.Application(), "127.0.0.1", port, node_tls(tmp_path))
