"""1,000 concurrent large requests to a real node with 512 MiB, while a job starts every second."""

import asyncio
import gzip
import json
import resource
import socket
import ssl
import time
from collections import Counter
from functools import partial
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest
from aiohttp import ClientSession, TCPConnector

from tests.hostile.harness import FORM, JSON, memory_of
from tests.support.nodes.capped_node import (
    CAP_BYTES,
    delays_since,
    memory_cgroup,
    start_tick,
    ticking_below_cap,
)
from tests.support.nodes.fleet import Fleet
from tests.support.nodes.tls_fleet import arguments_of, init_tls
from tests.support.waiting import eventually

pytestmark = [pytest.mark.cluster, pytest.mark.full, pytest.mark.no_rerun]

REQUESTS = 1000
TEXT = b"x" * 1_990_000
PIECE_BYTES = 2**16


class Kind(NamedTuple):
    path: str
    headers: dict[str, str]
    body: bytes
    status: int
    """The response of a node without other requests."""


@pytest.fixture(params=["http", pytest.param("https", marks=pytest.mark.slow)])
def node(request, tmp_path):
    is_tls = request.param == "https"
    fleet = Fleet(tmp_path, 1, *(arguments_of(tmp_path / "tls", "n1") if is_tls else ()))
    (node,) = fleet.nodes
    if is_tls:
        init_tls(tmp_path / "tls", "--name", "n1")
        node.url, node.ca = node.url.replace("http:", "https:"), tmp_path / "tls" / "ca.pem"
    files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files[1], files[1]))
    with memory_cgroup() as node.inside, fleet:
        yield node
    resource.setrlimit(resource.RLIMIT_NOFILE, files)


def anonymous(_node):
    password = b"name=ada&password=" + TEXT
    return [
        Kind("/login", FORM, password, 413),
        Kind("/login", FORM | {"Content-Encoding": "gzip"}, gzip.compress(password), 413),
        Kind("/login", FORM, b"meanwhile=yes&carried_path=/&carried.a=" + TEXT[:1_400_000], 401),
        Kind("/jobs/new", FORM, b"script=" + TEXT[:1_400_000], 401),
    ]


def signed_in(node):
    job = json.dumps({"name": "a", "script": TEXT.decode()}).encode()
    parts = b'--x\r\nContent-Disposition: form-data; name="script"\r\n\r\n%b\r\n--x--\r\n' % TEXT
    kinds = []
    for number in range(10):
        token = node.post("/api/v1/tokens", {"name": f"t{number}", "role": "operator"})["token"]
        bearer = {"Authorization": f"Bearer {token}"}
        multipart = bearer | {"Content-Type": "multipart/form-data; boundary=x"}
        kinds += [
            Kind("/api/v1/jobs", bearer | JSON, job, 422),
            Kind("/jobs/new", bearer | FORM, b"name=a&script=" + TEXT, 422),
            Kind("/jobs/new", multipart, parts, 422),
        ]
    return kinds


def mixed(node):
    hook = node.post("/api/v1/jobs/tick/addresses", {"name": "push", "sender": "github"})
    unsigned = Kind(urlsplit(hook["url"]).path, JSON, TEXT, 403)
    return [*signed_in(node), *anonymous(node) * 5, *[unsigned] * 10]


def small_socket(sockets, address):
    """On loopback, the kernel would buffer all 2 GB for the senders."""
    made = socket.socket(*address[:3])
    made.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * PIECE_BYTES)
    sockets.append(made)
    return made


async def flood(node, kinds) -> Counter:
    """Start all requests before any body is complete, and count the responses by status."""
    connecting, started, all_started = asyncio.Semaphore(20), set(), asyncio.Event()

    def note_start(number):
        if number not in started:
            started.add(number)
            connecting.release()
        if len(started) == REQUESTS:
            all_started.set()

    async def pieces(number, body):
        for offset in range(0, len(body), PIECE_BYTES):
            note_start(number)
            yield body[offset : offset + PIECE_BYTES]
            await all_started.wait()
            await asyncio.sleep(0)  # read early responses

    async def send(session, number):
        path, headers, body, status = kinds[number % len(kinds)]
        if number % 7:  # the others are chunked
            headers = headers | {"Content-Length": str(len(body))}
        await connecting.acquire()  # queued TLS handshakes would time out
        try:
            async with session.post(path, data=pieces(number, body), headers=headers) as response:
                is_late = response.status == 400 and "not received" in await response.text()
                async for _ in response.content.iter_any():
                    pass
        finally:
            note_start(number)
        # On a busy machine, the first bodies time out before the last request starts.
        assert is_late or response.status in {status, 503}, path
        assert ("Retry-After" in response.headers) == (response.status == 503)
        return response.status

    trust, sockets = ssl.create_default_context(cafile=node.ca), []
    connector = TCPConnector(limit=0, ssl=trust, socket_factory=partial(small_socket, sockets))
    async with ClientSession(node.url, connector=connector) as session:
        sent = (send(session, number) for number in range(REQUESTS))
        results = await asyncio.gather(*sent, return_exceptions=True)
    await eventually(lambda: all(it.fileno() < 0 for it in sockets), "the TLS shutdowns")
    return Counter(it if isinstance(it, int) else repr(it.__cause__ or it) for it in results)


@pytest.mark.parametrize(
    "senders", [anonymous, pytest.param(signed_in, marks=pytest.mark.slow), mixed]
)
def test_each_large_request_is_served_or_refused_while_runs_start(node, senders):
    starts = start_tick(node)
    kinds, began = senders(node), time.time()
    with ticking_below_cap(node, starts):
        statuses = asyncio.run(flood(node, kinds))
        during, due = delays_since(began, starts), int(time.time() - began)
    assert statuses.keys() - {400, 503} == {kind.status for kind in kinds}
    assert len(during) >= due // 2, "the runs were only made up for afterwards"
    assert memory_of(node, "VmHWM") < CAP_BYTES
    assert "Traceback" not in node.log.read_text()
