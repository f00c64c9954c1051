"""A person who gives up a majority is first told who still lives."""

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from croncord.daemon.recovery.recover import check_majority_is_lost, look_for
from croncord.errors import Conflict


@pytest.mark.parametrize(
    ("voters", "alive", "refusal"),
    [
        ("n1 n2 n3", {}, None),
        ("n1 n2 n3", {"n2": True}, "the cluster is working and has a leader .n2 is responding"),
        (
            "n1 n2 n3",
            {"n2": False},
            "n2 is responding, so starting n1 brings up a majority of the 3 voters",
        ),
        ("n1 n2", {"n2": False}, "a majority of the 2 voters"),
        ("n1 n2 n3 n4 n5", {"n2": False}, None),
        (
            "n1 n2 n3 n4 n5",
            {"n2": False, "n3": False},
            "n2, n3 are responding, so starting n1",
        ),
        ("n1 n2 n3", {"n6": False}, None),  # it observes: its word decides nothing
        ("n1 n2 n3", {"n6": True}, "the cluster is working and has a leader .n6 is responding"),
    ],
)
def test_a_living_quorum_is_not_abandoned(voters, alive, refusal):
    asked = ("n1", frozenset(voters.split()), alive)
    if refusal is None:
        check_majority_is_lost(*asked)
        return
    with pytest.raises(Conflict, match=refusal) as told:
        check_majority_is_lost(*asked)
    assert "Start n1 normally" in told.value.hint


async def test_a_responding_node_is_distinguished_from_another_program():
    async def readyz(request):
        if request.path.startswith("/other"):
            return web.Response(text="another program's page")
        is_led = request.path.startswith("/led")
        return web.json_response({"ready": is_led}, status=200 if is_led else 503)

    app = web.Application()
    app.router.add_get("/{node}/readyz", readyz)
    async with TestServer(app) as server:
        there = str(server.make_url("/"))
        members = {name: f"{there}{name}" for name in ("led", "alone", "other")}
        found = await look_for(members | {"dead": "http://127.0.0.1:1"})
    assert found == {"led": True, "alone": False}
