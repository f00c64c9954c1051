"""The Cluster tab: its verdict, and pausing the whole cluster."""

import re
from datetime import datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord.operations import ReadInput
from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html


@pytest.fixture
def set_voters(backend, monkeypatch):
    def set_voters(up, down):
        nodes, real_status = backend.replica.state.nodes, backend.replica.status
        first, names = nodes["n1"], tuple(f"n{it + 1}" for it in range(up + down))
        nodes.clear()
        nodes.update({it: replace(first, name=it, up=it in names[:up]) for it in names})
        monkeypatch.setattr(
            backend.replica,
            "status",
            lambda: replace(real_status(), members=names, reachable=names[:up]),
        )

    return set_voters


async def verdict(page_client):
    page = await page_client.text("/cluster")
    check_html(page)
    return re.search('<h2 id="quorum">([^<]*)', page)[1]


@pytest.mark.parametrize(
    ("up", "down", "expected"),
    [
        (1, 0, "The cluster works, without failover"),
        (2, 0, "The cluster cannot tolerate a node failure"),
        (3, 0, "The cluster is safe"),
        (2, 1, "The cluster cannot tolerate a node failure"),
        (4, 1, "The cluster works, but needs attention"),
    ],
)
async def test_the_verdict_follows_the_reachable_voters(
    page_client, set_voters, up, down, expected
):
    await page_client.sign_in()
    set_voters(up, down)
    assert await verdict(page_client) == expected


async def test_a_check_that_many_nodes_fail_names_three_of_them(page_client, backend):
    crowd_of_nodes(backend, 200)
    await page_client.sign_in()
    page = await page_client.text("/cluster")
    assert len(re.findall(r"<p>web-\d+\S* \(", page)) == 3
    assert "and 2 more nodes" in page


@pytest.mark.parametrize(
    ("up", "down", "name", "expected"),
    [
        (3, 0, "n3", "the cluster cannot tolerate a node failure"),
        (2, 1, "n2", "too few members are up to start runs"),
        (3, 1, "n4", "the cluster can tolerate 1 node failure"),
    ],
)
async def test_removing_a_voter_states_the_remaining_tolerance(
    page_client, set_voters, up, down, name, expected
):
    await page_client.sign_in()
    set_voters(up, down)
    dialog = (await page_client.text("/nodes")).partition(f'<dialog id="remove-{name}"')[2]
    assert f"Without it, {expected}." in dialog.partition("</dialog>")[0]


async def test_a_pause_confirms_its_end(page_client, backend):
    await page_client.sign_in()
    check_html(await page_client.text("/cluster/pause"))
    before = backend.clock.now()
    await page_client.post("/cluster/pause", lasts="2h", note="new switch")
    page = await page_client.text("/cluster")
    assert re.search(r"Paused the cluster until (today|tomorrow) \d\d:\d\d\.", page)
    assert "new switch" in page
    cluster = await backend.services.cluster.show(ADMIN, ReadInput())
    end = datetime.fromisoformat(cluster.paused_until)
    assert timedelta(minutes=119) < end - before < timedelta(minutes=130)


@pytest.mark.parametrize("fields", [{"lasts": "forever"}, {}])
async def test_a_pause_without_an_end_says_so(page_client, fields):
    await page_client.sign_in()
    await page_client.post("/cluster/pause", **fields)
    assert "Paused the cluster until you resume it." in await page_client.text("/cluster")


async def test_a_rejected_pause_keeps_the_input(page_client):
    await page_client.sign_in()
    response = await page_client.post(
        "/cluster/pause", lasts="custom", duration="soon", note="new switch"
    )
    page = await response.text()
    assert response.status == 422
    assert 'value="soon"' in page
    assert 'value="new switch"' in page
    assert "The cluster is paused" not in await page_client.text("/cluster")


async def test_only_an_admin_is_offered_the_pause(page_client):
    await page_client.sign_in("operator")
    assert "/cluster/pause" not in await page_client.text("/cluster")
    assert (await page_client.get("/cluster/pause")).status == 403
    assert (await page_client.post("/cluster/pause", lasts="soon")).status == 403
