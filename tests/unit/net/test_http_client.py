"""The outgoing HTTP client: certificate verification, decompression and failing proxies."""

import asyncio
import gzip
import os
import ssl
import tracemalloc
import zlib
from contextlib import asynccontextmanager
from functools import partial

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from croncord.client.connection import find_connection
from croncord.client.http import Transport
from croncord.errors import Unreachable
from croncord.features.notifications.channels.command import run_command
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.net.http_client import CallError, call, read_body
from croncord.operations import Input, Operation
from croncord.tls.trust import tls_context, with_common_rules
from tests.support.certificates import OUTSIDER, expired, plain_authority, write_files
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.heavy

MIB = 2**20


async def get(url, seconds=60):
    read = partial(read_body, bytes_max=MIB)
    return await call("GET", url, read, seconds=seconds, decompress=True)


@asynccontextmanager
async def https_server(files, host="127.0.0.1"):
    """Yield the URL of a server that answers every request with 404."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert, files.key)
    server = TestServer(web.Application(), host=host)
    await server.start_server(ssl=context)
    try:
        yield f"https://{host}:{server.port}"
    finally:
        await server.close()


def test_verification_rules_do_not_depend_on_the_python_version():
    newer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    newer.verify_flags |= ssl.VERIFY_X509_STRICT
    flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    assert with_common_rules(newer).verify_flags == tls_context().verify_flags == flags
    assert (tls_context().check_hostname, tls_context().verify_mode) == (True, ssl.CERT_REQUIRED)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"at": expired(), "days": 30}, "not valid: certificate has expired$"),
        ({"trusted": OUTSIDER.pem}, r"not trusted \(unable to get local issuer .* add its CA"),
    ],
)
async def test_certificate_errors_show_their_cause(tmp_path, monkeypatch, options, cause):
    files = write_files(tmp_path, **options)
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    async with https_server(files) as url:
        with pytest.raises(CallError, match=f"^the TLS certificate of 127.0.0.1 is {cause}"):
            await get(url)


async def test_a_certificate_for_another_host_is_reported_as_such(tmp_path, monkeypatch):
    files = write_files(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    async with https_server(files, "127.0.0.2") as url:
        with pytest.raises(CallError, match="is not valid: IP address mismatch"):
            await get(url)


async def test_a_ca_is_trusted_as_soon_as_its_file_contains_it(tmp_path, monkeypatch):
    files, bundle = write_files(tmp_path, authority=plain_authority()), tmp_path / "bundle.pem"
    monkeypatch.setenv("SSL_CERT_FILE", str(bundle))
    async with https_server(files) as url:
        with pytest.raises(CallError, match=r"bundle\.pem, which cannot be read"):
            await get(url)
        bundle.write_bytes(OUTSIDER.pem)
        os.utime(bundle, (1, 1))
        with pytest.raises(CallError, match="not trusted"):
            await get(url)
        bundle.write_bytes(OUTSIDER.pem + files.ca.read_bytes())
        assert (await get(url))[0] == 404


async def test_an_https_proxy_is_named_in_its_certificate_error(tmp_path, monkeypatch):
    async with https_server(write_files(tmp_path)) as url:
        monkeypatch.setenv("https_proxy", url)
        with pytest.raises(CallError, match=f"^the TLS certificate of the proxy {url} .*NO_PROXY"):
            await get("https://hooks.example.test")


async def test_a_proxy_that_never_responds_is_named(monkeypatch):
    monkeypatch.setattr("croncord.client.sending.TUNNEL_SECONDS", 0.05)
    connections, url = [], "https://hooks.example.test"
    proxy = await asyncio.start_server(lambda _, it: connections.append(it), "127.0.0.1", 0)
    monkeypatch.setenv("https_proxy", f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
    with pytest.raises(CallError, match=r"did not respond .* through the proxy .* NO_PROXY"):
        await get(url, seconds=0.05)
    client = Transport(find_connection(url, "t", os.environ))
    with pytest.raises(Unreachable, match=r"through the proxy .* NO_PROXY"):
        await client.call(Operation("POST /", Input, dict, ""), Input())
    proxy.close()
    for connection in connections:
        connection.close()


async def test_netrc_is_not_read(tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text("default login ann password secret\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    with http_sink() as proxy:
        monkeypatch.setenv("http_proxy", proxy.url)
        await get("http://hooks.example.test/x")
    ((_, target, headers, _),) = proxy.requests
    assert target == "http://hooks.example.test/x"
    assert not {"Authorization", "Proxy-Authorization"} & headers.keys()


@pytest.mark.parametrize(("encoding", "bits"), [("gzip", 31), ("deflate", 15), ("deflate", -15)])
async def test_decompression_stops_at_the_limit(encoding, bits):
    with http_sink() as server:
        server.headers = {"Content-Encoding": encoding}
        server.body = zlib.compress(bytes(MIB), wbits=bits)
        assert await get(server.url) == (200, bytes(MIB))
        server.body = zlib.compress(bytes(64 * MIB), level=1, wbits=bits)
        tracemalloc.start()
        try:
            with pytest.raises(CallError, match="larger than 1 MiB"):
                await get(server.url)
            assert tracemalloc.get_traced_memory()[1] < 16 * MIB
        finally:
            tracemalloc.stop()


async def test_a_damaged_compressed_response_is_reported():
    with http_sink() as server:
        server.headers = {"Content-Encoding": "gzip"}
        server.body = gzip.compress(b"text")[:10] + b"\xff" * 20
        with pytest.raises(CallError, match="cannot be decompressed"):
            await get(server.url)


async def test_a_notification_command_gets_proxy_and_ca_but_cannot_show_the_password(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("HTTPS_PROXY", "http://cron:hunter2@proxy:3128")
    monkeypatch.setenv("SSL_CERT_FILE", "/etc/ca.pem")
    program = tmp_path / "page"
    program.write_text('#!/bin/sh\necho "$HTTPS_PROXY $SSL_CERT_FILE" >&2; exit 1\n')
    program.chmod(0o700)
    body = {"event": "test", "id": "1", "job": None, "run": None}
    with pytest.raises(DeliveryError) as raised:
        await run_command({"page": str(program)}, "page", body, node="n1")
    assert str(raised.value) == "page: exit code 1: http://cron:***@proxy:3128 /etc/ca.pem"
