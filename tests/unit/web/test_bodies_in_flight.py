"""Large and slow request bodies, and what other senders notice of them."""

import asyncio
import contextlib
import gc
import gzip
import io
import tracemalloc
from urllib.parse import urlsplit

import pytest

from tests.support.backend.services import ADMIN, ADMIN_TOKEN, PASSWORD
from tests.support.waiting import HANG_SECONDS
from tests.support.web.page_client import open_pages

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
JSON = {"Content-Type": "application/json"}
MULTIPART = {"Content-Type": "multipart/form-data; boundary=x"}
BEARER = {"Authorization": f"Bearer {ADMIN_TOKEN}"}
TEXT = b"x" * 40_000
PART = b'--x\r\nContent-Disposition: form-data; name="a"\r\n\r\n'


@pytest.fixture
async def client(backend):
    async with open_pages(backend) as page_client:
        yield page_client.client


@pytest.fixture
def no_waiting(monkeypatch):
    monkeypatch.setattr("croncord.web.bodies.incoming.WAIT_SECONDS", 0)


@contextlib.asynccontextmanager
async def stalled(client, count, path, headers, start=b""):
    """Begin `count` bodies of 2 MB, and yield the head of the first response."""
    fields = {"Host": "localhost", "Content-Length": 2_000_000, **headers}
    lines = [f"POST {path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items())]
    links = [await asyncio.open_connection(client.host, client.port) for _ in range(count)]
    for _, writer in links:
        writer.write("\r\n".join([*lines, "", ""]).encode() + start + TEXT)
    heads = [asyncio.create_task(reader.readuntil(b"\r\n\r\n")) for reader, _ in links]
    try:
        done, _ = await asyncio.wait(heads, timeout=HANG_SECONDS, return_when="FIRST_COMPLETED")
        assert done, "the node receives all bodies at once"
        yield done.pop().result()
    finally:
        for _, writer in links:
            writer.close()
        await asyncio.gather(*heads, return_exceptions=True)


async def create_job(client, headers, name="large"):
    job = {"name": name, "script": f"# {TEXT.decode()}"}
    return (await client.post("/api/v1/jobs", json=job, headers=headers)).status


@pytest.mark.parametrize("options", [{}, {"chunked": True}, {"compress": "gzip"}])
async def test_sign_in_form_is_limited_to_a_few_kilobytes(client, options):
    body = b"name=ada&password=" + TEXT
    response = await client.post("/login", data=body, headers=FORM, **options)
    assert response.status == 413
    assert "larger than 16 KiB" in await response.text()


@pytest.mark.heavy
async def test_large_interrupted_form_passes_through_sign_in(backend, client):
    await backend.add_user("ada", "admin")
    carried = {"next": "/", "carried_path": "/jobs/new", "carried.script": TEXT.decode()}
    response = await client.post("/login", data=carried | {"name": "ada", "password": PASSWORD})
    assert (response.status, TEXT in await response.read()) == (200, True)


@pytest.mark.heavy
@pytest.mark.parametrize("path", ["/login", "/jobs/new"])
async def test_anonymous_senders_block_neither_sign_in_nor_users(backend, client, path):
    await backend.add_user("ada", "admin")
    async with stalled(client, 12, path, FORM, b"carried_path=") as head:
        assert head.startswith(b"HTTP/1.1 503")
        assert b"Retry-After: 5" in head
        assert await create_job(client, BEARER) == 201
        credentials = {"name": "ada", "password": PASSWORD}
        assert (await client.post("/login", data=credentials, allow_redirects=False)).status == 303


@pytest.mark.heavy
@pytest.mark.usefixtures("no_waiting")
@pytest.mark.parametrize(
    ("path", "kind"),
    [
        ("/api/v1/jobs", JSON),
        ("/api/v1/jobs", MULTIPART),
        ("/api/v1/jobs/backup/run", MULTIPART),
        ("/jobs/new", FORM),
    ],
)
async def test_slow_user_blocks_neither_others_nor_own_small_requests(backend, client, path, kind):
    await backend.job()
    other = {"Authorization": f"Bearer {await backend.add_token('operator')}"}
    async with stalled(client, 7, path, BEARER | kind, PART + TEXT * 4) as head:
        assert head.startswith(b"HTTP/1.1 503")
        assert await create_job(client, other) == 201
        assert (await client.post("/api/v1/jobs/backup/run", json={}, headers=BEARER)).ok


@pytest.mark.heavy
@pytest.mark.usefixtures("no_waiting")
async def test_ping_is_recorded_while_webhooks_use_their_whole_share(backend, client):
    async def create_url(name, **fields):
        made = await backend.webhooks.create(ADMIN, "backup", {"name": name, **fields}, "")
        return urlsplit(made.url).path

    await backend.add_user("ada", "admin")
    job = await backend.job()
    async with contextlib.AsyncExitStack() as stack:
        for mebibytes in (25, 11):
            path = await create_url(f"push-{mebibytes}", sender="github")
            size = {"Content-Length": mebibytes * 2**20}
            await stack.enter_async_context(stalled(client, 2, path, JSON | size))
        assert (await client.post(await create_url("ping", purpose="report"), data=TEXT)).ok
        assert await create_job(client, BEARER) == 201
    (run,) = backend.replica.state.recent[job.id]
    shown = await (await client.get(f"/api/v1/runs/{run.id}", headers=BEARER)).json()
    assert shown["log"]["truncated_bytes"] == len(TEXT) - 16 * 1024


@pytest.mark.heavy
@pytest.mark.full
async def test_burst_beyond_the_share_waits_and_is_served(client):
    body = b'{"name": "job-%d", "script": "true"}' + b" " * 2_000_000
    sent = (
        client.post("/api/v1/jobs", data=io.BytesIO(body % number), headers=BEARER | JSON)
        for number in range(50)
    )
    assert {response.status for response in await asyncio.gather(*sent)} == {201}


@pytest.mark.heavy
@pytest.mark.full
async def test_answered_forms_do_not_wait_for_the_next_automatic_collection(client):
    body = b"name=a&script=" + TEXT * 50
    await client.get("/jobs/new", headers=BEARER)
    gc.disable()
    tracemalloc.start()
    try:
        for _ in range(20):
            response = await client.post("/jobs/new", data=io.BytesIO(body), headers=BEARER | FORM)
            assert TEXT in await response.content.read()
        assert tracemalloc.get_traced_memory()[0] < 10 * len(body)
    finally:
        tracemalloc.stop()
        gc.enable()


async def test_rest_of_a_refused_body_is_not_decompressed(client):
    start = gzip.compress(TEXT * 100)
    async with stalled(client, 1, "/login", FORM | {"Content-Encoding": "gzip"}, start) as head:
        assert b"Connection: close" in head
