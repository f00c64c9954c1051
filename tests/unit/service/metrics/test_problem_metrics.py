"""The metrics agree with the list of open problems."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.notifications.model import ClusterProblem
from croncord.service import Caller
from croncord.state.cluster.nodes import PutNode
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.notifications.cluster_problems import SetClusterProblem
from croncord.state.notifications.node_alerts import RaiseNodeAlert
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.builders import NOON, node
from tests.support.manual_clock import ManualClock


@pytest.fixture
async def backend():
    with fast_directory() as path:
        opened = await Backend.open(path, clock=ManualClock(NOON))
        yield opened
        await opened.close()


async def scrape(backend, caller=ADMIN):
    """Return the labels of the samples above 0, by metric."""
    return {
        family.name.removeprefix("croncord_"): [
            tuple(it.labels.values()) for it in family.samples if it.value
        ]
        for family in await backend.services.metrics.families(caller)
    }


async def test_an_acknowledged_weekly_job_is_unhealthy_until_it_succeeds(backend):
    job = await backend.job(schedule="@weekly")
    assert (await scrape(backend))["healthy"]
    run_id = await backend.ran(state="failed")
    found = await scrape(backend)
    assert found["job_problems"] == [("backup", "failure", "false", "failed")]
    assert found["job_open_failures"] == [("backup",)]
    await backend.do(AcknowledgeFailure(at=backend.clock.now(), job_id=job.id, run_id=run_id))
    await backend.clock.advance(2 * 86400)
    found = await scrape(backend)
    assert found["job_problems"] == [("backup", "failure", "true", "failed")]
    assert found["problems"] == [("failure", "true")]
    assert found["healthy"] == found["job_open_failures"] == []
    await backend.ran(state="succeeded")
    assert (await scrape(backend))["job_problems"] == []


async def test_a_lost_run_has_its_state(backend):
    await backend.job()
    run_id = (await backend.run()).id
    await backend.launch(run_id)
    await backend.lose(run_id)
    assert (await scrape(backend))["job_problems"] == [("backup", "failure", "false", "lost")]


async def test_a_limited_caller_gets_only_the_problems_of_its_jobs(backend):
    for name in ("shop", "hr"):
        await backend.job(name, tags=[name])
        await backend.ran(name, state="failed")
    caller = Caller("user:sam", "viewer", "", grants=(Grant(role="viewer", tags=("shop",)),))
    assert [it[0] for it in (await scrape(backend, caller))["job_problems"]] == ["shop"]


async def test_problems_name_their_nodes_but_no_token(backend):
    at, term = backend.clock.now(), backend.replica.state.term
    for name in ("w1", "w2"):
        await backend.do(PutNode(at=at, node=node(name, up=False)))
    await backend.do(RaiseNodeAlert(at=at, term=term, nodes=("w1",)))
    await backend.add_token("viewer")
    token = next(iter(backend.replica.state.tokens))
    for key, subject in (("disk/n1", "n1"), ("token/2030-01-31", token)):
        problem = ClusterProblem(key=key, name="", summary="", subjects=(subject,))
        await backend.do(SetClusterProblem(at=at, term=term, problem=problem))
    assert sorted((await scrape(backend))["node_problems"]) == [
        ("n1", "disk", "false"),
        ("w1", "nodes", "false"),
        ("w2", "nodes", "false"),
    ]
