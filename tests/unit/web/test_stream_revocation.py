"""Answers without an end stop when their reader may not read on: removed, revoked, limited, signed out."""

import asyncio
import logging

import aiohttp
import pytest

from croncord.operations.auth import TokenRef, UserRef, UserUpdate
from tests.support.backend.services import ADMIN
from tests.support.waiting import HANG_SECONDS
from tests.support.web.api_client import api_client

TEAM_A = [{"role": "viewer", "tags": ["team-a"]}]


async def rest_of(answer):
    """Read to the end of a stream, which may be a broken connection."""
    async with asyncio.timeout(HANG_SECONDS):
        try:
            return (await answer.content.read()).decode()
        except aiohttp.ClientPayloadError:  # broken off: a reader can tell it from a whole answer
            return ""


async def revoked(api, token):
    await api.backend.services.users.revoke_token(ADMIN, TokenRef(id=token.id))


async def rotated(api, token):
    await api.backend.services.users.rotate_token(ADMIN, TokenRef(id=token.id))


@pytest.mark.parametrize("ends", [revoked, rotated])
async def test_events_end_with_the_token_before_another_is_sent(api, ends):
    token = await api.backend.services.users.create_token(ADMIN, {"name": "watch"})
    api.tokens["watch"] = token.token
    answer = await api.ask("GET", "/api/v1/events", role="watch")
    await api.backend.job("before")
    while b'"before"' not in await answer.content.readline():
        pass
    await ends(api, token)
    await api.backend.job("after")
    told = await rest_of(answer)
    assert "event: problem" in told
    assert '"after"' not in told


async def sign_out(api, caller):
    await api.backend.services.users.end_sessions(ADMIN, UserRef(name=caller))


async def limit(api, caller):
    await api.backend.services.users.change_user(
        ADMIN, UserUpdate(name=caller, body={"grants": TEAM_A})
    )


async def retag(api, _caller):
    await api.backend.services.jobs.patch(ADMIN, "backup", {"tags": ["team-b"]})


@pytest.mark.parametrize("ends", [sign_out, limit, retag])
@pytest.mark.parametrize("accept", ["text/event-stream", "*/*"])
async def test_output_that_is_followed_ends_with_the_right_to_read_it(api, ends, accept):
    backend, grants = api.backend, [{"role": "viewer", "tags": ["team-c"]}]
    await backend.job(tags=["team-c"])
    run = (await backend.run()).id
    await backend.launch(run)
    await backend.write(run, b"first\n")
    headers, _ = await api.cookie("viewer")
    await backend.services.users.change_user(
        ADMIN, UserUpdate(name="the viewer", body={"grants": grants})
    )
    path = f"/api/v1/runs/{run}/log?follow=true"
    answer = await api.ask("GET", path, role=None, headers=headers | {"Accept": accept})
    while b"first" not in await answer.content.readline():
        pass
    await ends(api, "the viewer")
    await backend.write(run, b"second\n")
    assert "second" not in await rest_of(answer)


async def test_a_stream_that_ends_because_the_node_stops_is_no_error(backend, caplog):
    caplog.set_level(logging.INFO, "croncord.web.middleware")
    async with api_client(backend) as api:
        answer = await api.ask("GET", "/api/v1/events")
        await api.client.server.close()
        await rest_of(answer)
    (line,) = [line for line in caplog.messages if "/api/v1/events" in line]
    assert line.startswith("GET /api/v1/events 200 ")
