import html
import re

import pytest
from msgspec.structs import replace

from croncord.operations.nodes import NodeRemoval
from croncord.service.cluster.membership import MembershipService
from croncord.state.cluster.nodes import PutNode
from croncord.state.notifications.channels import SetPublicUrl
from croncord.web.pages.add_node import voting_text
from tests.support.backend.absent_nodes import abandon, cut_off
from tests.support.backend.services import ADMIN
from tests.support.backend.workers import introduce, join, send_secret
from tests.support.web.page_client import check_html, refused


async def test_an_admin_gets_the_command_for_a_new_machine_once(page_client):
    await page_client.sign_in()
    assert "Add node" in await page_client.text("/cluster")
    page = await (await page_client.post("/cluster/join-token")).text()
    check_html(page)
    assert "CRONCORD_JOIN_TOKEN=join_" in page
    assert re.search(r"croncord join http://\S+ .*--token join_", page)
    again = await page_client.text("/cluster/join-token")
    assert "CRONCORD_JOIN_TOKEN" not in again


async def test_an_admin_removes_a_machine_from_its_page(page_client, backend):
    await page_client.sign_in()
    page = await page_client.text("/nodes")
    check_html(page)
    assert "Remove n2 from the cluster?" in page
    assert (await page_client.post("/nodes/n2/remove")).status == 303
    assert list(backend.replica.state.nodes) == ["n1"]


async def test_a_node_that_has_not_returned_is_shown_until_it_is_removed(page_client, backend):
    await abandon(backend, "n2")
    await page_client.sign_in()
    assert "1 of 2 nodes up" in await page_client.text("/")
    page = await page_client.text("/nodes")
    check_html(page)
    assert "Not returned" in page
    assert "Remove n2 from the cluster?" in page
    assert (await page_client.post("/nodes/n2/remove")).status == 303
    assert "Not returned" not in await page_client.text("/nodes")


async def test_a_cut_off_node_is_one_row_with_its_jobs(page_client, backend):
    await cut_off(backend, "n2", *(f"job{it}" for it in range(11)))
    await page_client.sign_in()
    page = await page_client.text("/problems")
    assert (page.count('<tr id="problem-'), "11 jobs affected" in page) == (1, True)


async def test_only_admins_add_or_remove_machines(page_client, backend):
    await page_client.sign_in("operator")
    for page in ("/nodes", "/cluster"):
        text = await page_client.text(page)
        assert "Add node" not in text
        assert "/remove" not in text
    for path in ("/nodes/n2/remove", "/cluster/join-token"):
        assert (await page_client.post(path)).status == 403
    assert len(backend.replica.state.nodes) == 2


async def test_nodes_page_shows_a_worker_and_accepts_exactly_the_shown_labels(page_client, backend):
    await join(backend, "w1", labels={"team": "a"}, only_for=["team-a"], ephemeral_seconds=300)
    await introduce(backend, "w1", team='"<b>')
    await introduce(backend, "old")
    await page_client.sign_in()
    page = await page_client.text("/nodes")
    check_html(page)
    for text in ("only for team-a", "ephemeral", "Up, with a warning"):
        assert text in page
    for text in ("key issued", "uses the cluster secret"):
        assert text in await page_client.text("/cluster")
    assert '"<b>' not in page
    shown = html.unescape(re.search('name="shown" value="([^"]*)"', page)[1])
    await introduce(backend, "w1", team="c")
    assert (await page_client.post("/nodes/w1/accept", shown=shown)).status == 409
    assert (await page_client.post("/nodes/w1/accept", shown="{")).status == 400
    await introduce(backend, "w1", team='"<b>')
    assert (await page_client.post("/nodes/w1/accept", shown=shown)).status == 303
    assert backend.replica.state.nodes["w1"].labels == {"team": '"<b>'}


async def test_removal_revokes_the_token_and_shows_the_received_secrets(page_client, backend):
    token_id = await join(backend, "w1", reusable=True)
    await send_secret(backend, "w1", "DB_PASSWORD")
    await page_client.sign_in()
    assert token_id in await page_client.text("/nodes")
    answer = await page_client.post("/nodes/w1/remove", force="on", revoke_token="on")
    page = await page_client.text(answer.headers["Location"])
    check_html(page)
    assert "DB_PASSWORD" in page
    assert not backend.replica.state.join_tokens


@pytest.mark.heavy
async def test_only_admins_see_join_tokens_and_received_secrets(page_client, backend):
    token_id = await join(backend, "w1", reusable=True)
    await send_secret(backend, "w1", "DB_PASSWORD")
    await backend.services.get(MembershipService).remove(ADMIN, NodeRemoval(name="w1", force=True))
    await page_client.sign_in("operator")
    for path in ("/nodes", "/cluster", "/audit"):
        page = await page_client.text(path)
        assert token_id not in page
        assert "DB_PASSWORD" not in page
    assert (await page_client.get("/nodes/w1/secrets")).status == 403
    for path in (f"/join-tokens/{token_id}/revoke", "/nodes/n2/accept"):
        assert (await page_client.post(path)).status == 403


@pytest.mark.parametrize(
    ("role", "is_assigned"),
    [("worker", True), ("auto", False)],
)
async def test_labels_are_in_the_token_or_in_the_commands(page_client, backend, role, is_assigned):
    await page_client.sign_in()
    answer = await page_client.post("/cluster/join-token", role=role, labels="rack=a b", uses="3")
    (token,) = backend.replica.state.join_tokens.values()
    assert (token.role, token.uses_left) == (role, 3)
    assert token.labels == ({"rack": "a b"} if is_assigned else {})
    assert html.unescape(await answer.text()).count("--label='rack=a b'") == (
        0 if is_assigned else 2
    )


@pytest.mark.parametrize(("name", "value"), [("labels", "gpu"), ("uses", "101"), ("uses", "few")])
async def test_a_rejected_node_form_keeps_its_input(page_client, backend, name, value):
    await page_client.sign_in()
    assert f'value="{value}"' in await refused(
        await page_client.post("/cluster/join-token", {name: value})
    )
    assert not backend.replica.state.join_tokens


@pytest.mark.parametrize(
    ("voters", "added", "ending"),
    [
        (1, 2, "needs 2 of them to start runs. It then tolerates 1 voter failure (now: 0)."),
        (3, 1, "(now: 1). An even number of voters adds no fault tolerance, so plan for 5."),
        (3, 4, "2 voter failures (now: 1). The other members become observers, which do not vote."),
        (5, 1, "New members become observers, which do not vote."),
    ],
)
def test_the_effect_of_more_members_is_explained(voters, added, ending):
    assert voting_text(voters, added).endswith(ending)


async def test_with_a_public_url_no_page_links_to_a_node(page_client, backend):
    await page_client.sign_in()
    link = f'href="{backend.replica.state.nodes["n2"].http}'
    assert link in await page_client.text("/cluster")
    await backend.do(SetPublicUrl(at=backend.clock.now(), url="https://cron.example"))
    for path in ("/", "/nodes", "/cluster", "/cluster/drill"):
        assert link not in await page_client.text(path)


async def test_the_command_that_replaces_a_node_has_its_role_and_user(page_client, backend):
    await join(backend, "w1")
    as_root = replace(backend.replica.state.nodes["w1"], service_user="root")
    await backend.do(PutNode(at=backend.clock.now(), node=as_root))
    await backend.services.get(MembershipService).remove(ADMIN, NodeRemoval(name="w1"))
    await page_client.sign_in()
    page = await (await page_client.post("/cluster/join-token", name="w1")).text()
    check_html(page)
    assert "--role worker --name w1 --run-as root --replace-data" in page
    assert "a worker that ran as the user root" in page
    page = await refused(await page_client.post("/cluster/join-token", name="w9"))
    assert "has had no node named" in page
