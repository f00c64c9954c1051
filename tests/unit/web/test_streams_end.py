"""Answers without an end stop when their reader may not read on: removed, revoked, limited, signed out."""

import asyncio
import logging

import aiohttp
import pytest
from sample_services import ADMIN
from waiting import HANG_SECONDS
from web_clients import door_to

from croncord.operations.auth import TokenRef, UserRef, UserUpdate

TEAM_A = [{"role": "viewer", "tags": ["team-a"]}]


async def rest_of(answer):
    """Read to the end of a stream, which may be a broken connection."""
    async with asyncio.timeout(HANG_SECONDS):
        try:
            return (await answer.content.read()).decode()
        except aiohttp.ClientPayloadError:  # broken off: a reader can tell it from a whole answer
            return ""


async def revoked(door, token):
    await door.office.services.users.revoke_token(ADMIN, TokenRef(id=token.id))


async def rotated(door, token):
    await door.office.services.users.rotate_token(ADMIN, TokenRef(id=token.id))


@pytest.mark.parametrize("ends", [revoked, rotated])
async def test_events_end_with_the_token_before_another_is_told(door, ends):
    token = await door.office.services.users.create_token(ADMIN, {"name": "watch"})
    door.tokens["watch"] = token.token
    answer = await door.ask("GET", "/api/v1/events", role="watch")
    await door.office.job("before")
    while b'"before"' not in await answer.content.readline():
        pass
    await ends(door, token)
    await door.office.job("after")
    told = await rest_of(answer)
    assert "event: problem" in told
    assert '"after"' not in told


async def sign_out(door, caller):
    await door.office.services.users.end_sessions(ADMIN, UserRef(name=caller))


async def limit(door, caller):
    await door.office.services.users.change_user(
        ADMIN, UserUpdate(name=caller, body={"grants": TEAM_A})
    )


async def retag(door, _caller):
    await door.office.services.jobs.patch(ADMIN, "backup", {"tags": ["team-b"]})


@pytest.mark.parametrize("ends", [sign_out, limit, retag])
@pytest.mark.parametrize("accept", ["text/event-stream", "*/*"])
async def test_output_that_is_followed_ends_with_the_right_to_read_it(door, ends, accept):
    office, grants = door.office, [{"role": "viewer", "tags": ["team-c"]}]
    await office.job(tags=["team-c"])
    run = (await office.run()).id
    await office.launch(run)
    await office.write(run, b"first\n")
    headers, _ = await door.cookie("viewer")
    await office.services.users.change_user(
        ADMIN, UserUpdate(name="the viewer", body={"grants": grants})
    )
    path = f"/api/v1/runs/{run}/log?follow=true"
    answer = await door.ask("GET", path, role=None, headers=headers | {"Accept": accept})
    while b"first" not in await answer.content.readline():
        pass
    await ends(door, "the viewer")
    await office.write(run, b"second\n")
    assert "second" not in await rest_of(answer)


async def test_a_stream_that_ends_because_the_node_stops_is_no_error(office, caplog):
    caplog.set_level(logging.INFO, "croncord.web.middleware")
    async with door_to(office) as door:
        answer = await door.ask("GET", "/api/v1/events")
        await door.client.server.close()
        await rest_of(answer)
    (line,) = [line for line in caplog.messages if "/api/v1/events" in line]
    assert line.startswith("GET /api/v1/events 200 ")
