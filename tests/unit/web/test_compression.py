"""Response compression, and the masked CSRF token that makes it safe for pages."""

import gzip
import re

import pytest
from aiohttp import web

from croncord.web import compression
from croncord.web.pages import assets
from tests.support.web.api_client import api_client
from tests.support.web.page_client import open_pages

GZIP = {"Accept-Encoding": "gzip"}
TEXT = "some text " * 1000


def tokens_in(page):
    return set(re.findall(r'csrf.token" (?:content|value)="(.*?)"', page))


async def text(_request):
    return web.Response(text=TEXT)


@pytest.mark.parametrize(
    ("accepted", "encoding"),
    [
        ("gzip, deflate", "gzip"),
        ("gzip, deflate, br, zstd", "zstd"),
        ("zstd;q=0, GZIP; q=0.5", "gzip"),
        ("gzip; q=0.000", None),
        ("identity", None),
        ("br,;;,", None),
    ],
)
async def test_the_encoding_is_one_that_the_client_accepts(backend, accepted, encoding):
    async with api_client(backend, extra_routes=[web.get("/text", text)]) as api:
        answer = await api.ask("GET", "/text", headers={"Accept-Encoding": accepted})
        assert answer.headers.get("Content-Encoding") == encoding
        assert answer.headers["Vary"] == "Accept-Encoding"
        assert await answer.text() == TEXT


@pytest.mark.heavy
async def test_pages_lists_metrics_and_the_manual_are_compressed(backend, page_client):
    for name in "abc":
        await backend.job(name)
    await page_client.sign_in()
    for path in ("/jobs", "/api/v1/jobs", "/metrics", "/docs/operate/proxy"):
        answer = await page_client.get(path, headers=GZIP)
        assert 2 * answer.content_length < len(await answer.read()), path


@pytest.mark.heavy
async def test_secrets_downloads_streams_and_peer_responses_are_not_compressed(backend):
    async def download(_request):
        return web.Response(body=TEXT.encode(), content_type="application/gzip")

    async def stream(request):
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        await response.write(TEXT.encode())
        return response

    await backend.job(description="x" * 1000)
    routes = [
        web.post("/new-token", text),
        web.get("/setup", text),
        web.get("/api/v1/started/secret", text),
        web.get("/internal/text", text),
        web.get("/download", download),
        web.get("/stream", stream),
    ]
    async with api_client(backend, extra_routes=routes) as api:
        for method, path in [
            *((it.method, it.path) for it in routes),
            ("GET", "/api/v1/jobs/backup"),
        ]:
            answer = await api.ask(method, path, headers=GZIP)
            assert len(await answer.read()) > compression.BYTES_MIN, path
            assert "Content-Encoding" not in answer.headers, path


async def test_a_large_body_is_compressed_in_steps(monkeypatch):
    steps = []

    async def checkpoint():
        steps.append(1)

    monkeypatch.setattr(compression, "checkpoint", checkpoint)
    body = b"0123456789" * compression.CHUNK_BYTES
    assert gzip.decompress(await compression.compressed(body, "gzip")) == body
    assert len(steps) == 9


async def test_an_asset_is_compressed_once(page_client, monkeypatch):
    encodings = []

    async def counting(body, encoding, level):
        encodings.append(encoding)
        return await compression.compressed(body, encoding, level)

    monkeypatch.setattr(assets, "compressed", counting)
    bodies = set()
    for accepted in ("gzip", "zstd", "identity") * 2:
        answer = await page_client.get("/static/0/live.js", headers={"Accept-Encoding": accepted})
        assert answer.headers.get("Content-Encoding", "identity") == accepted
        assert answer.headers["Vary"] == "Accept-Encoding"
        bodies.add(await answer.read())
    assert (encodings, len(bodies)) == (["gzip", "zstd"], 1)


async def test_each_response_has_another_token_and_all_of_them_work(backend, page_client):
    await page_client.sign_in()
    tokens = {page_client.csrf}
    for headers in ({}, {}, {"X-Croncord-Live": "1"}, {"X-Croncord-Live": "1"}):
        page = await (await page_client.get("/jobs", headers=headers)).text()
        assert page_client.csrf not in page
        tokens |= tokens_in(page)
    assert len(tokens) == 5
    for page_client.csrf in tokens:
        assert (await page_client.post("/preferences")).status == 303


async def test_a_damaged_or_foreign_masked_token_is_rejected(backend, page_client):
    async with open_pages(backend) as other:
        await other.sign_in("viewer")
    await page_client.sign_in()
    good = page_client.csrf
    changed = ("A" if good[0] != "A" else "B") + good[1:]
    for page_client.csrf in (other.csrf, changed, good[:-1], good[:-2], good + "AAAA", "é" * 58):
        assert (await page_client.post("/preferences")).status == 403
