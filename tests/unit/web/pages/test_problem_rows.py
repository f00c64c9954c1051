"""One row for each cause, and the counts of those rows."""

from unittest import mock

import pytest

from croncord.service.problems import rows as problem_rows
from croncord.state.cluster.nodes import MarkNodes
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import on_one_line
from tests.support.web.problem_list import counts, heading, link, rows
from tests.unit.cli.jobs.test_autonomous_commands import add_dump, lose
from tests.unit.features.heartbeats.test_heartbeat_jobs import create, missed_after
from tests.unit.service.problems.test_problem_list import alarm
from tests.unit.web.pages.test_acknowledging import submit
from tests.unit.web.pages.test_failure_pages import active, backend, fail, form, groups

__all__ = ["backend"]
pytestmark = pytest.mark.heavy


async def mark(backend, **nodes):
    await backend.do(MarkNodes(at=backend.clock.now(), term=backend.replica.state.term, **nodes))


async def lose_on(backend, node, *names):
    for name in names:
        await backend.job(name)
        run = await backend.run(name)
        await backend.launch(run.id, node=node)
        await backend.lose(run.id)


@pytest.fixture
async def outage(backend, page_client):
    """n2 is down with two lost runs. Another run was lost on n3, which is up."""
    await page_client.sign_in()
    await lose_on(backend, "n2", "a", "b")
    await lose_on(backend, "n3", "c")
    await mark(backend, down=("n2",))


@pytest.mark.usefixtures("outage")
async def test_a_node_that_is_down_is_the_first_row_and_has_its_jobs(backend, page_client):
    await fail(backend, "crm")
    for path in ("/", "/problems", "/failures"):
        page = await page_client.text(path)
        node, *others = rows(page)
        assert node.startswith("Node n2 is down")
        assert "This affects a and b. Other jobs continue on n1 and n3." in node
        assert [it.partition(" ·")[0] for it in others] == ["crm failed", "c was lost"]
        assert "n3 stopped responding" in others[1]
        assert (heading(page), counts(page)) == ("3 problems", (3, 3))


@pytest.mark.usefixtures("outage")
async def test_the_row_of_a_node_reruns_only_its_own_jobs(backend, page_client):
    assert await submit(page_client, *await form(page_client, "rerun")) == "2 reruns created."
    assert [it.job for it in active(backend)] == ["a", "b"]


@pytest.mark.usefixtures("outage")
async def test_one_job_of_a_node_is_rerun_from_the_details(backend, page_client):
    page = await page_client.text(link(await page_client.text("/"), "2 jobs affected"))
    assert sorted(it[0] for it in rows(page, "run")) == ["a", "b"]
    assert all("Rerun" in it for it in rows(page, "run"))
    run = (await groups(backend, job="b"))[0].failures[0].run
    assert f'name="run" value="{run}"' in page
    assert await submit(page_client, "/failures/rerun", {"run": run}) == "1 rerun created."
    assert [it.job for it in active(backend)] == ["b"]


@pytest.mark.usefixtures("outage")
async def test_a_node_is_acknowledged_with_its_jobs_until_another_joins(backend, page_client):
    message = await submit(page_client, *await form(page_client, "acknowledge"))
    assert message.startswith("Acknowledged node n2, a and b.")
    page = await page_client.text("/")
    assert (counts(page), len(rows(page, "acknowledged"))) == ((1, 1), 1)
    await submit(page_client, *await form(page_client, "unacknowledge"))
    assert counts(await page_client.text("/")) == (2, 2)
    await submit(page_client, *await form(page_client, "acknowledge"))
    await mark(backend, up=("n2",))
    await lose_on(backend, "n2", "d")
    await mark(backend, down=("n2",))
    assert rows(await page_client.text("/"))[0].startswith("Node n2 is down")


async def test_acknowledging_a_node_leaves_runs_that_were_lost_since(backend, page_client):
    await page_client.sign_in()
    late = await backend.job("late", expect_within_seconds=60, target={"nodes": ["n2"]})
    await backend.job("pay")
    run = await backend.run("pay")
    await backend.launch(run.id, node="n2")
    await mark(backend, down=("n2",))
    await alarm(backend, late=(late.id,))
    shown = await form(page_client, "acknowledge")
    await backend.lose(run.id)
    assert "pay" not in await submit(page_client, *shown)
    assert await groups(backend, job="pay")


@pytest.mark.usefixtures("outage")
async def test_an_open_row_leads_to_its_acknowledged_failures(backend, page_client):
    run = (await groups(backend, job="b"))[0].failures[0].run
    await submit(page_client, "/failures/acknowledge", {"run": run})
    page = await page_client.text(link(await page_client.text("/"), "1 failure acknowledged"))
    assert "Unacknowledge: b" in page


@pytest.mark.usefixtures("outage")
async def test_lost_runs_stay_listed_when_their_node_is_back(backend, page_client):
    await mark(backend, up=("n2",))
    page = await page_client.text("/")
    assert "is down" not in page
    await submit(page_client, *await form(page_client, "rerun"))
    assert {"a", "b"} <= {it.job for it in active(backend)}


async def test_a_job_that_is_late_because_it_fails_has_one_row(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm", expect_within_seconds=60)
    await alarm(backend, late=(backend.replica.state.job_named("crm").id,))
    (row,) = rows(await page_client.text("/"))
    assert row.startswith("crm failed")
    assert "· late" in row
    await submit(page_client, *await form(page_client, "acknowledge"))
    assert counts(await page_client.text("/")) == (0, 0)


async def test_a_late_heartbeat_has_one_row_with_its_missed_pings(backend, api, page_client):
    await create(api)
    await missed_after(api, 4201)
    await page_client.sign_in()
    page = await page_client.text("/")
    (row,) = rows(page)
    assert row.startswith("dump is late")
    assert "Rerun" not in row
    assert counts(page) == (1, 1)


async def test_a_cut_off_node_has_one_row_with_its_autonomous_jobs(backend, page_client):
    await add_dump(backend)
    await lose(backend)
    await page_client.sign_in()
    page = await page_client.text("/")
    (row,) = rows(page)
    assert row.startswith("Node n2 is down")
    assert "Rerun" not in row, "the node may still report the run"
    details = await page_client.text(link(page, "1 job affected"))
    assert "Rerun" in rows(details, "run")[0]
    assert "may have finished there" in details


async def test_a_filtered_heading_names_the_headers_count_too(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm", tags=["sales"])
    await fail(backend, "dump", error="disk full")
    await backend.job("fine", tags=["calm"])
    for path in ("/?tag=sales", "/problems?tag=sales", "/failures?job=crm"):
        page = await page_client.text(path)
        assert (heading(page), counts(page), len(rows(page))) == ("1 of 2 problems", (2, 2), 1)
    assert heading(await page_client.text("/?tag=calm")) == "0 of 2 problems"


async def test_a_limited_account_counts_only_its_own_rows(backend, page_client):
    await fail(backend, "mine", tags=["team"])
    await fail(backend, "hidden")
    await fail(backend, "secret", error="disk full")
    await page_client.sign_in()
    assert counts(await page_client.text("/runs")) == (2, 2)
    grants = [{"role": "viewer", "tags": ["team"]}]
    made = await backend.services.users.create_token(ADMIN, {"name": "t", "grants": grants})
    page_client.client.session.cookie_jar.clear()
    for path in ("/runs", "/problems", "/"):
        answer = await page_client.get(path, headers={"Authorization": f"Bearer {made.token}"})
        page = on_one_line(await answer.text())
        assert counts(page) == (1, 1)
        assert ">hidden" not in page
    assert heading(page) == "1 problem"
    assert rows(page)[0].startswith("mine failed")


async def test_the_header_groups_again_only_after_a_change(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm")
    await backend.job("fine")
    await page_client.text("/runs")
    with mock.patch.object(problem_rows, "place", wraps=problem_rows.place) as grouped:
        await backend.ran("fine")
        await backend.services.jobs.patch(ADMIN, "fine", {"owner": "ops"})
        for path in ("/jobs", "/pulse", "/"):
            assert 'data-problems="1"' in await page_client.text(path)
        assert grouped.call_count == 0
        await backend.services.jobs.patch(ADMIN, "crm", {"name": "sales"})
        assert rows(await page_client.text("/"))[0].startswith("sales failed")
        await backend.services.jobs.delete(ADMIN, "sales")
        assert 'data-problems="0"' in await page_client.text("/pulse")
