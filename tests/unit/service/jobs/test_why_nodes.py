"""Explanations for reserved nodes, members without jobs and ephemeral workers."""

import pytest

from croncord.domain.model import Target
from croncord.errors import Invalid
from croncord.operations.jobs import JobFields
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.cluster.workers import ReserveNode
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON, at, node
from tests.support.state.why_cluster import WhyCluster, text_of

RESERVED = "n2 is reserved for jobs tagged billing"


async def test_a_queued_run_names_the_nodes_that_refuse_it():
    cluster = WhyCluster("n2")
    cluster.do(PutNode(at=NOON, node=node("n1", runs_jobs=False)))
    cluster.do(ReserveNode(at=NOON, name="n2", only_for=("billing",)))
    cluster.add_job()
    cluster.run_until(at(61))
    job, run = (step.text for step in (await cluster.why()).now)
    causes = f"{RESERVED}; n1 is configured to run no jobs"
    assert job == f"{causes}."
    assert run.endswith(f"is waiting: {causes}.")


async def test_the_run_of_an_ephemeral_worker_that_left_says_so():
    cluster = WhyCluster("n1")
    cluster.do(PutNode(at=NOON, node=node("w1", role="worker", disk="d", ephemeral_seconds=60)))
    cluster.add_job(target=Target(every_node=True))
    cluster.run_until(at(60))
    cluster.do(RemoveNode(at=at(60), by="node:w1", name="w1", deregisters=True))
    cluster.decide()
    answer = await cluster.why(at(60))
    assert answer.reason == "node_left"
    assert "its ephemeral worker left before it started" in text_of(answer)


async def test_the_preview_and_a_request_for_a_reserved_node_explain_the_reservation(backend):
    await backend.do(ReserveNode(at=backend.clock.now(), name="n2", only_for=("billing",)))
    job = {"name": "job", "script": "true", "schedule": "@manual", "target": {"nodes": ["n2"]}}
    preview = await backend.services.jobs.checks.validate(ADMIN, JobFields(body=job))
    assert preview.placement == f"0 of 2 nodes match ({RESERVED})"
    assert preview.warnings == [
        f"No node currently accepts this job, so its runs would be missed: {RESERVED}."
    ]
    tagged = await backend.services.jobs.checks.validate(
        ADMIN, JobFields(body={**job, "tags": ["billing"]})
    )
    assert (tagged.matching_nodes, tagged.warnings) == (["n2"], [])
    await backend.job("backup")
    with pytest.raises(Invalid, match=RESERVED):
        await backend.run("backup", node="n2")
