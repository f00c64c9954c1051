"""Rows that follow each change equal those that are grouped from nothing."""

import random
from types import SimpleNamespace

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.notifications.model import ClusterProblem, Notification
from croncord.operations.failures import FailureChange, FailureSelection
from croncord.service.auth.rbac import Caller
from croncord.service.problems.rows import ProblemRows
from croncord.service.runs.failure_actions import FailureActions
from croncord.service.runs.failures import FailureService
from croncord.service.state_client import StateClient
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from tests.support.backend.services import ADMIN
from tests.unit.service.problems.test_problem_list import alarm
from tests.unit.web.pages.test_failure_pages import backend, finish
from tests.unit.web.pages.test_problem_rows import mark

__all__ = ["backend"]

SHOP = Caller("user:bob", "operator", "", grants=(Grant(role="operator", tags=("shop",)),))
ERRORS = ("", "", "disk full", "connection refused", "connection refused")


async def change(backend, chance, number):
    state, jobs = backend.replica.state, backend.services.jobs
    job = chance.choice([*state.jobs.values()])
    selection = FailureChange(body=FailureSelection(job=job.id))
    actions = backend.services.get(FailureActions)
    match chance.choice(
        ("run",) * 5 + ("lose", "node", "late", "tag", "name", "ack", "undo", "end")
    ):
        case "run":
            run = await backend.run(job.name, environment={"PART": chance.choice("ab")})
            await finish(backend, [run], chance.choice(ERRORS))
        case "lose":
            run = await backend.run(job.name)
            await backend.launch(run.id, node="n3" if not state.nodes["n2"].up else "n2")
            await backend.lose(run.id)
        case "node":
            await mark(backend, **{"down" if state.nodes["n2"].up else "up": ("n2",)})
        case "late" if job.spec.late_after_seconds and not state.watches[job.id].is_late:
            await alarm(backend, late=(job.id,))
        case "tag":
            await jobs.patch(ADMIN, job.id, {"tags": [] if job.spec.tags else ["shop"]})
        case "name":
            await jobs.patch(ADMIN, job.id, {"name": f"renamed-{number}"})
        case "ack":
            await actions.acknowledge(ADMIN, selection)
        case "undo":
            await actions.unacknowledge(ADMIN, selection)
        case "end":
            await jobs.delete(ADMIN, job.id)


def from_nothing(backend):
    client = StateClient(backend.replica, backend.clock)
    failures = FailureService(client, backend.run_history)
    parts = {"failures": failures, "run_history": backend.run_history, "cache": client.cache}
    return SimpleNamespace(state_client=client, **parts)


async def seen(services, caller, tags):
    def contents(row):
        failures = [(it.job.spec, it.entry, it.cause_id) for it in row.failures]
        return row.id, row.lead, failures, row.consequences

    rows, index = await ProblemRows(services).of(caller, tags), services.failures.index
    causes = [
        await index.jobs_with_cause(caller, it.id, acknowledged=it.is_acknowledged)
        for it in (*rows.open, *rows.acknowledged)
    ]
    states = await index.failing_jobs(services.state_client.now())
    return {
        "open": [*map(contents, rows.open)],
        "acknowledged": [*map(contents, rows.acknowledged)],
        "counted": rows.counted,
        "causes": causes,
        "states": {state: jobs for state, jobs in states.items() if jobs},
    }


@pytest.mark.parametrize("seed", range(3))
async def test_the_rows_follow_any_change(backend, seed):
    chance, kinds = random.Random(seed), set()
    for number in range(150):
        if len(backend.replica.state.jobs) < 6:
            await backend.job(f"job-{number}", expect_within_seconds=chance.choice([None, 60]))
        await change(backend, chance, number)
        caller, tags = chance.choice([(ADMIN, ()), (SHOP, ()), (ADMIN, ("shop",))])
        found = await seen(backend.services, caller, tags)
        assert found == await seen(from_nothing(backend), caller, tags), f"after step {number}"
        kinds |= {(bool(lead), bool(failures)) for _, lead, failures, _ in found["open"]}
    assert kinds == {(True, True), (True, False), (False, True)}


@pytest.mark.parametrize("kind", ["late", "no_node"])
async def test_a_job_that_moves_leaves_the_row_of_its_former_node(backend, kind):
    async def affected():
        rows = await ProblemRows(backend.services).of(ADMIN)
        return [it.job_names for it in rows.open if it.lead.kind == "nodes"]

    job = await backend.job("sync", expect_within_seconds=60, target={"nodes": ["n2"]})
    await mark(backend, down=("n2",))
    if kind == "late":
        await alarm(backend, late=(job.id,))
    else:
        problem = ClusterProblem(key=f"no_node/{job.id}", name="sync", summary="cannot run")
        CLUSTER_ALERTS.of(backend.replica.state)[problem.key] = Notification(
            kind="cluster_problem", at=backend.clock.now(), job_id=job.id, cluster_problem=problem
        )
    assert await affected() == [["sync"]]
    await backend.services.jobs.patch(ADMIN, job.id, {"target": {"nodes": ["n1"]}})
    assert await affected() == [[]]
