import html
import re

import pytest
from page_visitor import check_html, refused
from sample_services import ADMIN
from sample_workers import introduce, join, send_secret

from croncord.operations.nodes import NodeRemoval
from croncord.state.notifications.channels import SetPublicUrl
from croncord.web.pages.add_node import voting_text


async def test_an_admin_gets_the_command_for_a_new_machine_once(visitor):
    await visitor.sign_in()
    assert "Add node" in await visitor.text("/cluster")
    page = await (await visitor.post("/cluster/join-token")).text()
    check_html(page)
    assert "CRONCORD_JOIN_TOKEN=join_" in page
    assert re.search(r"croncord join http://\S+ .*--token join_", page)
    again = await visitor.text("/cluster/join-token")
    assert "CRONCORD_JOIN_TOKEN" not in again


async def test_an_admin_removes_a_machine_from_its_page(visitor, office):
    await visitor.sign_in()
    page = await visitor.text("/nodes")
    check_html(page)
    assert "Remove n2 from the cluster?" in page
    assert (await visitor.post("/nodes/n2/remove")).status == 303
    assert list(office.replica.state.nodes) == ["n1"]


async def test_nobody_else_adds_or_removes_machines(visitor, office):
    await visitor.sign_in("operator")
    for page in ("/nodes", "/cluster"):
        text = await visitor.text(page)
        assert "Add node" not in text
        assert "/remove" not in text
    for path in ("/nodes/n2/remove", "/cluster/join-token"):
        assert (await visitor.post(path)).status == 403
    assert len(office.replica.state.nodes) == 2


async def test_nodes_page_shows_a_worker_and_accepts_exactly_the_shown_labels(visitor, office):
    await join(office, "w1", labels={"team": "a"}, only_for=["team-a"], ephemeral_seconds=300)
    await introduce(office, "w1", team='"<b>')
    await introduce(office, "old")
    await visitor.sign_in()
    page = await visitor.text("/nodes")
    check_html(page)
    for text in ("key issued", "only for team-a", "ephemeral", "uses the cluster secret"):
        assert text in page
    assert '"<b>' not in page
    shown = html.unescape(re.search('name="shown" value="([^"]*)"', page)[1])
    await introduce(office, "w1", team="c")
    assert (await visitor.post("/nodes/w1/accept", shown=shown)).status == 409
    assert (await visitor.post("/nodes/w1/accept", shown="{")).status == 400
    await introduce(office, "w1", team='"<b>')
    assert (await visitor.post("/nodes/w1/accept", shown=shown)).status == 303
    assert office.replica.state.nodes["w1"].labels == {"team": '"<b>'}


async def test_removal_revokes_the_token_and_shows_the_received_secrets(visitor, office):
    token_id = await join(office, "w1", reusable=True)
    await send_secret(office, "w1", "DB_PASSWORD")
    await visitor.sign_in()
    assert token_id in await visitor.text("/nodes")
    answer = await visitor.post("/nodes/w1/remove", force="on", revoke_token="on")
    page = await visitor.text(answer.headers["Location"])
    check_html(page)
    assert "DB_PASSWORD" in page
    assert not office.replica.state.join_tokens


async def test_only_admins_see_join_tokens_and_received_secrets(visitor, office):
    token_id = await join(office, "w1", reusable=True)
    await send_secret(office, "w1", "DB_PASSWORD")
    await office.services.membership.remove(ADMIN, NodeRemoval(name="w1", force=True))
    await visitor.sign_in("operator")
    for path in ("/nodes", "/cluster", "/audit"):
        page = await visitor.text(path)
        assert token_id not in page
        assert "DB_PASSWORD" not in page
    assert (await visitor.get("/nodes/w1/secrets")).status == 403
    for path in (f"/join-tokens/{token_id}/revoke", "/nodes/n2/accept"):
        assert (await visitor.post(path)).status == 403


@pytest.mark.parametrize(
    ("role", "level", "is_assigned"),
    [("worker", 4, True), ("worker", 3, False), ("auto", 4, False)],
)
async def test_labels_are_in_the_token_or_in_the_commands(
    visitor, office, role, level, is_assigned
):
    await visitor.sign_in()
    office.replica.state.level = level
    answer = await visitor.post("/cluster/join-token", role=role, labels="rack=a b", uses="3")
    (token,) = office.replica.state.join_tokens.values()
    assert (token.role, token.uses_left) == (role, 3)
    assert token.labels == ({"rack": "a b"} if is_assigned else {})
    assert html.unescape(await answer.text()).count("--label='rack=a b'") == (
        0 if is_assigned else 2
    )


@pytest.mark.parametrize(("name", "value"), [("labels", "gpu"), ("uses", "101"), ("uses", "few")])
async def test_a_rejected_node_form_keeps_its_input(visitor, office, name, value):
    await visitor.sign_in()
    assert f'value="{value}"' in await refused(
        await visitor.post("/cluster/join-token", {name: value})
    )
    assert not office.replica.state.join_tokens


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


async def test_with_a_public_url_no_page_links_to_a_node(visitor, office):
    await visitor.sign_in()
    link = f'href="{office.replica.state.nodes["n2"].http}'
    assert link in await visitor.text("/cluster")
    await office.do(SetPublicUrl(at=office.clock.now(), url="https://cron.example"))
    for path in ("/", "/nodes", "/cluster", "/cluster/drill"):
        assert link not in await visitor.text(path)
