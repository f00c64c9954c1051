"""Three real nodes behind nginx with TLS: one address for people, with and without a path."""

import asyncio
import os
import re
import socket
import ssl

import aiohttp
import pytest

from tests.support.certificates import AUTHORITY
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, wait_for
from tests.support.script_probes import Gate
from tests.support.servers.nginx import NAME, nginx_before
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

PASSWORD = "correct horse battery"
PERSON, OUTSIDER = "127.0.0.2", "127.0.0.3"


@pytest.fixture(scope="module")
def proxied(tmp_path_factory):
    with Fleet(tmp_path_factory.mktemp("proxied"), 3, "--trusted-proxy", "127.0.0.1") as running:
        running["n1"].post("/api/v1/users", {"name": "ada", "role": "admin", "password": PASSWORD})
        yield running


class OnlyLoopback(aiohttp.abc.AbstractResolver):
    """Finds the name of the cluster here, and no other."""

    async def resolve(self, host, port=0, family=socket.AF_INET):
        assert host == NAME
        return [
            {
                "hostname": host,
                "host": "127.0.0.1",
                "port": port,
                "family": family,
                "proto": 0,
                "flags": 0,
            }
        ]

    async def close(self):
        pass


def browser(address):
    """Return a browser at that address, which trusts the certificate of nginx."""
    trust = ssl.create_default_context(cadata=AUTHORITY.pem.decode())
    connector = aiohttp.TCPConnector(resolver=OnlyLoopback(), ssl=trust, local_addr=(address, 0))
    return aiohttp.ClientSession(connector=connector)


def tell(fleet, url):
    """Start one node again, with the public address; the others hear of it."""
    fleet["n1"].stop()
    fleet["n1"].start(environment={**os.environ, "CRONCORD_PUBLIC_URL": url})
    fleet.wait_ready()
    wait_for(lambda: _knows(fleet["n3"], url), what="n3 to know the address")


def _knows(node, url):
    return node.get("/api/v1/notifications/settings")["public_url"] == url


@pytest.mark.parametrize("path", ["", "/tools/cron"])
async def test_users_work_through_the_proxy(proxied, tmp_path, path):
    with http_sink() as sink, nginx_before(proxied, tmp_path / "nginx", path) as port:
        base = f"https://{NAME}:{port}{path}"
        tell(proxied, base)
        channel = {"kind": "webhook", "url": sink.url}
        proxied["n2"].change("PUT", "/api/v1/notifications/channels/chat", channel, expect=(200,))
        async with browser(PERSON) as person, browser(OUTSIDER) as outsider:
            await guess(outsider, base)
            csrf = await sign_in(person, base, path)
            await run_and_kill(person, base, csrf, tmp_path)
            await open_a_link(person, base, csrf, sink, f"broken-{port}")
        entries = proxied["n2"].get("/api/v1/audit?limit=100")["items"]
        entry = next(it for it in entries if it["by"].startswith(("user:", "token:")))
        assert (entry["by"], entry["from"]) == ("user:ada", PERSON)


async def guess(outsider, base):
    for _ in range(30):
        fields = {"name": "ada", "password": "a guess"}
        async with outsider.post(f"{base}/login", data=fields) as answer:
            assert answer.status == 401


async def sign_in(person, base, path):
    """Return the CSRF token of the session; every address on the page stays below the path."""
    fields = {"name": "ada", "password": PASSWORD, "next": "/jobs"}
    origin = {"Origin": base.removesuffix(path), "Sec-Fetch-Site": "same-origin"}
    async with person.post(
        f"{base}/login", data=fields, headers=origin, allow_redirects=False
    ) as answer:
        assert (answer.status, answer.headers["Location"]) == (303, f"{path}/jobs")
        assert "; Secure" in answer.headers["Set-Cookie"]
    async with person.get(f"{base}/jobs") as answer:
        page = await answer.text()
    script = re.search(r'<script type="module" src="([^"]+)"', page)[1]
    assert script.startswith(f"{path}/static/")
    async with person.get(base.removesuffix(path) + script) as answer:
        assert answer.status == 200
    return re.search(r'name="csrf_token" value="([^"]+)"', page)[1]


async def make(person, base, csrf, job):
    async with person.post(
        f"{base}/api/v1/jobs", json=job, headers={"X-CSRF-Token": csrf}
    ) as answer:
        assert answer.status == 201, await answer.text()
    async with person.post(f"{base}/jobs/{job['name']}/run", data={"csrf_token": csrf}) as answer:
        assert answer.status == 200
        return answer.url


async def run_and_kill(person, base, csrf, directory):
    """The script prints a line only after the one before has arrived: a proxy that buffers hangs this."""
    gates = {"text/event-stream": Gate(directory / "first"), "text/plain": Gate(directory / "next")}
    steps = [f"{gate.wait}; echo line {n}" for n, gate in enumerate(gates.values(), 1)]
    script = "; ".join(["echo line 0", *steps, "sleep 3600"])
    job = {"name": f"slow-{directory.name}", "schedule": "@manual", "script": script}
    page = await make(person, base, csrf, job)
    log = f"{base}/api/v1/runs/{page.name}/log?follow=true"
    for number, (kind, gate) in enumerate(gates.items()):
        async with person.get(log, headers={"Accept": kind}) as answer:
            assert answer.status == 200
            async with asyncio.timeout(HANG_SECONDS):
                await read_line(answer.content, number)
                gate.open()
                await read_line(answer.content, number + 1)
    async with person.post(f"{page}/kill", data={"csrf_token": csrf}) as answer:
        assert (answer.status, answer.url) == (200, page)


async def read_line(content, number):
    """Read a followed log up to the line with that number."""
    async for line in content:
        if f"line {number}".encode() in line:
            return
    raise AssertionError(f"the log ended before line {number}")


async def open_a_link(person, base, csrf, sink, name):
    job = {
        "name": name,
        "schedule": "@manual",
        "script": "exit 3",
        "notify": {"channels": ["chat"]},
    }
    await make(person, base, csrf, job)

    def told():
        return next((it for it in sink.payloads() if (it["job"] or {}).get("name") == name), None)

    notice = wait_for(told, what="a notice")
    assert notice["link"].startswith(f"{base}/runs/")
    async with person.get(notice["link"], allow_redirects=False) as answer:
        assert (answer.status, name in await answer.text()) == (200, True)
