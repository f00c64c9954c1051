"""Secrets from a real Vault, and from a mock for what a development server cannot do."""

import asyncio
import socket
import ssl
import threading

import pytest
from aiohttp import web

from croncord.node.secret_stores import stores
from tests.support.certificates import write_files
from tests.support.servers.outbound_proxy import tinyproxy
from tests.support.waiting import eventually
from tests.unit.node.secret_stores.conftest import DB, failure

pytestmark = pytest.mark.heavy

MOCKED = "vault:kv/db#password"
TOKEN = "mock-token"


@pytest.fixture
def reader(configured, vault):
    return configured(vault_address=vault.url + "/", vault_token_file=vault.token_file)


async def test_value_that_is_not_text_is_json(reader):
    assert await reader.read("vault:secret/data/shop/db#port") == "5432"
    assert await reader.read("vault:secret/data/shop/db#hosts") == '{"a":["ü",null]}'


async def test_kv1_has_no_lease_and_may_resemble_kv2(reader, vault):
    fields = {"data": {"key": "inner"}, "metadata": {}, "key": "outer", "ttl": "1h"}
    vault.call("POST", "kv1/data/%C3%A4%20b", fields)
    assert await reader.read("vault:kv1/data/ä b#key") == "outer"


@pytest.mark.parametrize(
    ("reference", "text"),
    [
        ("secret/data/shop/db#Password", "has no key Password"),
        ("secret/data/shop/none#a", "no secret at secret/data/shop/none"),
        ("secret/shop/db#password", "needs data/"),
    ],
)
async def test_wrong_reference(reader, reference, text):
    assert text in await failure(reader, f"vault:{reference}")


async def test_deleted_and_destroyed_version(reader, vault):
    vault.put("shop/old", key="value")
    for action, text in (("delete", "was deleted"), ("destroy", "was destroyed")):
        vault.call("POST", f"secret/{action}/shop/old", {"versions": [1]})
        assert text in await failure(reader, "vault:secret/data/shop/old#key")


async def test_token_file_as_users_save_it(configured, vault, tmp_path):
    file, token = tmp_path / "token", vault.new_token()
    reader = configured(vault_address=vault.url, vault_token_file=file)
    assert "cannot be read" in await failure(reader, DB)
    for form, encoding in (("{}\r\n", "utf-16"), (" {}\n\n", "utf-8-sig"), ('"{}"\n', "ascii")):
        file.write_text(form.format(token), encoding)
        assert await reader.read(DB) == "hunter2"
    for content in ("", f"Key Value\ntoken {token}\n", f'{{"token":"{token}"}}'):
        file.write_text(content)
        text = await failure(reader, DB)
        assert "Save only the value" in text
        assert token not in text


class Mock:
    """Returns the queued responses, and then a secret. Paths below `kv/slow` never respond."""

    def __init__(self, responses):
        self.responses, self.requests = list(responses), []

    async def handle(self, request):
        if request.path == "/v1/auth/token/lookup-self":
            return web.Response(status=403)
        self.requests.append(request)
        if request.path.startswith("/v1/kv/slow"):
            await asyncio.Event().wait()
        if self.responses:
            return self.responses.pop(0)
        return web.json_response({"data": {"user": "shop", "password": "hunter2"}})


@pytest.fixture
def files(tmp_path):
    return write_files(tmp_path / "tls", hosts=("127.0.0.1", "vault.example.test"))


@pytest.fixture
def mock(aiohttp_raw_server, configured, files, tmp_path):
    async def start(*responses, tls=False, host="127.0.0.1", **settings):
        it, context = Mock(responses), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files.cert, files.key)
        server = await aiohttp_raw_server(it.handle, ssl=context if tls else None)
        it.url = f"{server.scheme}://{host}:{server.port}"
        it.token_file = tmp_path / "token"
        it.token_file.write_text(TOKEN)
        it.read = configured(vault_address=it.url, vault_token_file=it.token_file, **settings).read
        return it

    return start


def redirect(url, status=307):
    return web.Response(status=status, headers={"Location": url})


async def test_one_request_per_path_and_no_cache(mock):
    it = await mock(vault_namespace="admin/shop")
    values = await asyncio.gather(*map(it.read, [MOCKED, "vault:kv/db#user"] * 100))
    assert values == ["hunter2", "shop"] * 100
    await it.read(MOCKED)
    assert [each.headers["X-Vault-Namespace"] for each in it.requests] == ["admin/shop"] * 2


async def test_read_after_a_rotation_does_not_get_an_earlier_response(mock):
    class Delayed(web.Response):
        async def prepare(self, request):
            await may_respond.wait()
            return await super().prepare(request)

    may_respond = asyncio.Event()
    it = await mock(Delayed(body=b'{"data": {"password": "old value"}}'))
    early = asyncio.create_task(it.read(MOCKED))
    await eventually(lambda: it.requests)
    may_respond.set()
    assert (await it.read(MOCKED), await early) == ("hunter2", "old value")


async def test_unknown_ca_names_the_setting(mock, files):
    assert "set vault_ca" in await failure(await mock(tls=True), MOCKED)
    assert "PEM" in await failure(await mock(tls=True, vault_ca=files.key), MOCKED)


async def test_proxy_of_the_environment_is_used(mock, files, tmp_path, monkeypatch):
    it = await mock(tls=True, host="vault.example.test", vault_ca=files.ca)
    with tinyproxy(tmp_path, "vault.example.test") as proxy:
        monkeypatch.setenv("https_proxy", proxy.url)
        monkeypatch.setenv("no_proxy", "localhost")
        assert await it.read(MOCKED) == "hunter2"
        await proxy.disconnected()


@pytest.mark.usefixtures("retries")
async def test_temporary_errors_are_retried(mock):
    it = await mock(*(web.Response(status=status) for status in (429, 500, 502, 503, 504)))
    assert await it.read(MOCKED) == "hunter2"


@pytest.mark.usefixtures("retries")
async def test_retry_after_beyond_the_timeout_ends_the_read(mock):
    it = await mock(web.Response(status=429, headers={"Retry-After": "3600"}))
    assert "Raise the quota" in await failure(it, MOCKED)


@pytest.mark.usefixtures("retries")
async def test_dropped_connection_is_retried(mock):
    class Dropped(web.Response):
        async def prepare(self, request):
            request.transport.abort()
            raise ConnectionResetError

    it = await mock(Dropped(), Dropped())
    assert await it.read(MOCKED) == "hunter2"


@pytest.mark.usefixtures("retries")
async def test_standby_lags_and_redirects_to_the_active_node(mock, files):
    active = await mock(tls=True)
    responses = web.Response(status=412), redirect(f"{active.url}/v1/kv/db")
    standby = await mock(*responses, tls=True, vault_ca=files.ca)
    assert await standby.read(MOCKED) == "hunter2"
    assert active.requests[0].headers["X-Vault-Token"] == TOKEN


@pytest.mark.parametrize(
    ("tls", "path", "status", "text"),
    [
        (False, "/v1/kv/db", 307, "without HTTPS"),
        (True, "/login", 307, "different path"),
        (True, "/v1/kv/db", 302, "HTTP 302"),
    ],
)
async def test_other_redirects_do_not_get_the_token(mock, files, tls, path, status, text):
    other = await mock(tls=tls)
    it = await mock(redirect(other.url + path, status), tls=True, vault_ca=files.ca)
    assert text in await failure(it, MOCKED)
    assert not other.requests


@pytest.mark.parametrize(
    ("status", "body", "text"),
    [
        (200, b'{"data": {"password": null}}', "is null"),
        (200, b'{"data": {"password": "abc"}}', "shorter than 4 characters"),
        (200, b"<html>hunter2", "unexpected response"),
        (200, b'{"data": {"password": "hunter2\xff"}}', "not valid UTF-8"),
        (200, b'{"data": {"password": "%b"}}' % (b"hunter2" * 10_000), "larger than 64 KiB"),
        (200, b"hunter2" * 400_000, "larger than 2 MiB"),
        (500, b'{"errors": ["no mock-token\\nhere"]}', "HTTP 500: no *** here"),
    ],
    ids=["null", "short", "html", "binary", "large value", "large response", "error"],
)
async def test_unusable_response(mock, status, body, text):
    message = await failure(await mock(web.Response(status=status, body=body)), MOCKED)
    assert text in message
    assert "hunter2" not in message


async def test_timeout(mock, monkeypatch):
    monkeypatch.setattr(stores, "TIMEOUT_SECONDS", 0.1)
    assert "did not respond within" in await failure(await mock(), "vault:kv/slow#key")


async def test_slow_paths_do_not_delay_another(mock):
    it = await mock()
    slow = [asyncio.create_task(it.read(f"vault:kv/slow{n}#key")) for n in range(110)]
    await eventually(lambda: len(it.requests) == len(slow))
    assert await it.read(MOCKED) == "hunter2"
    assert all(read.cancel() for read in slow)
    await asyncio.wait(slow)


async def test_dns_outage_takes_only_one_thread(mock, monkeypatch):
    it, recovered, lookups = await mock(host="localhost"), threading.Event(), []
    await it.read(MOCKED)  # the first read also looks up the token
    resolve = socket.getaddrinfo

    def hanging(_host, *arguments):
        lookups.append(arguments)
        recovered.wait()
        return resolve("127.0.0.1", *arguments)

    monkeypatch.setattr(socket, "getaddrinfo", hanging)
    reads = asyncio.gather(*(it.read(f"vault:kv/{n}#user") for n in range(40)))
    await eventually(lambda: lookups)
    recovered.set()
    assert (set(await reads), len(lookups)) == ({"shop"}, 1)
