"""Connections that say nothing: how many are held, and for how long."""

import asyncio
import contextlib

import pytest
from aiohttp import web

from croncord.web.bodies import incoming
from croncord.web.bodies.budget import NoRoom
from croncord.web.listen import awaiting_body, lasting, listen
from tests.support.backend.peer_server import free_port
from tests.support.certificates import node_tls

REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"


async def show(_request):
    return web.Response(text="here")


async def stay(request):
    response = web.StreamResponse()
    await response.prepare(request)
    with lasting(request):
        await response.write(b"stays")
        await request.content.read()
        await response.write(b"left")
    return response


async def receive(request):
    response = web.StreamResponse()
    await response.prepare(request)
    with awaiting_body(request), pytest.raises(NoRoom) as raised:
        await request.read()
    await response.write(raised.value.message.encode())
    return response


@pytest.fixture
async def opened():
    async with contextlib.AsyncExitStack() as stack:

        async def open_api(tls=None, **limits):
            app = web.Application()
            app.add_routes([web.get("/", show), web.post("/", stay), web.put("/", receive)])
            port = free_port()
            stack.push_async_callback(await listen(app, "127.0.0.1", port, tls, **limits))
            return port

        yield open_api


async def knock(port, begun=b""):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(begun)
    return reader, writer


async def leave(*guests):
    for _, writer in guests:
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()


@pytest.mark.parametrize("begun", [b"", b"GET / HTTP/1.1\r\nHost: ", REQUEST])
async def test_past_the_limit_the_one_that_waits_longest_makes_room(opened, begun):
    port = await opened(connections_max=3)
    guests = [await knock(port, begun) for _ in range(5)]
    for reader, _ in guests[:2]:
        answer = await reader.read()
        assert answer.endswith(b"here") == (begun == REQUEST)
    newest = guests[-1]
    newest[1].write(b"" if begun == REQUEST else REQUEST.removeprefix(begun) if begun else REQUEST)
    head = await newest[0].readline()
    assert head.split()[1] in {b"200", b"400"}
    await leave(*guests)


async def test_a_connection_that_is_to_last_makes_no_room_for_others(opened):
    port = await opened(connections_max=1)
    lasts = await knock(port, b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n")
    await lasts[0].readuntil(b"stays")
    guests = [await knock(port, REQUEST) for _ in range(3)]
    assert (await guests[0][0].read()).endswith(b"here")
    lasts[1].write(b".")
    await lasts[0].readuntil(b"left")
    await leave(lasts, *guests)


@pytest.mark.parametrize("begun", [b"", b"GET / HTTP/1.1\r\nX: "])
async def test_a_head_that_never_ends_is_not_waited_for(opened, begun):
    port = await opened(idle_seconds=0.2)
    guest = await knock(port, begun)
    assert await guest[0].read() == b""
    await leave(guest)


async def test_evicted_connection_stops_waiting_for_its_body(opened):
    port = await opened(connections_max=1)
    slow = await knock(port, b"PUT / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n")
    await slow[0].readline()
    newer = await knock(port)
    assert b"limit of 1 connections" in await slow[0].read()
    await leave(slow, newer)


async def test_the_limits_hold_behind_tls_too(opened, tmp_path):
    port = await opened(node_tls(tmp_path, required=False), connections_max=1)
    first = await knock(port, REQUEST)
    assert b"200" in await first[0].readline()
    second = await knock(port, REQUEST)
    assert b"200" in await second[0].readline()
    assert (await first[0].read()).endswith(b"here")
    await leave(first, second)


async def test_a_form_that_never_comes_whole_is_refused(api, monkeypatch):
    monkeypatch.setattr(incoming, "BODY_SECONDS", 0.2)
    reader, writer = await knock(
        api.client.server.port,
        b"POST /login HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99\r\n"
        b"Content-Type: application/x-www-form-urlencoded\r\n\r\nname=",
    )
    assert b"400" in await reader.readline()
    await leave((reader, writer))
