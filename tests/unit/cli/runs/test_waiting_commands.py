"""Commands that wait exit by the outcome on all nodes, or of the whole workflow."""

import json

import pytest

from croncord.client import waiting
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.service.runs import workflow_records
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests.support.waiting import HANG_SECONDS, eventually


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr("croncord.client.waiting._FIRST_PAUSE_SECONDS", 0.01)


async def play(backend, *failing, skipping=""):
    """Finish runs until none is active. `failing` are names of jobs or nodes."""
    active = backend.replica.state.open_runs
    await eventually(lambda: active)
    while active:
        run = min(active.values(), key=lambda run: run.shard_index)
        if run.job == skipping:
            skip = Conclusion(
                run_id=run.id, attempt=1, state=RunState.SKIPPED, reason=Reason.OVERLAP
            )
            term = backend.replica.state.term
            await backend.do(ConcludeRuns(at=backend.clock.now(), term=term, conclusions=(skip,)))
            continue
        name = run.target or "n1"
        await backend.launch(run.id, node=name)
        await backend.write(run.id, f"{run.job} on {name}\n".encode())
        await backend.finish(
            run.id, "failed" if {name, run.job} & {*failing} else "succeeded", node=name
        )


@pytest.fixture
def run_with(croncord, node):
    def run(command, *failing, **options):
        playing = node.start(play(node.backend, *failing, **options))
        result = croncord(*command.split())
        playing.result(HANG_SECONDS)
        return result

    return run


@pytest.fixture
def rollout(node):
    node.do(node.backend.job("rollout", target={"every_node": True}))


@pytest.fixture
def etl(node):
    node.do(node.backend.job("extract"))
    node.do(node.backend.job("load", after=[{"job": "extract"}]))
    node.do(node.backend.job("page", after=[{"job": "extract", "on": "failure"}]))


@pytest.mark.usefixtures("rollout")
def test_wait_continues_while_the_next_node_has_not_started(croncord, node, monkeypatch):
    seen = []
    has_ended = waiting._has_ended

    def recording(run):
        if has_ended(run):
            seen.append(run.outcome.state)
        return has_ended(run)

    async def pause_between_nodes(backend):
        active = backend.replica.state.open_runs
        await eventually(lambda: active)
        first = min(active.values(), key=lambda run: run.shard_index)
        await backend.launch(first.id, node=first.target)
        await backend.finish(first.id, node=first.target)
        await eventually(lambda: seen)
        await play(backend, "n2")

    monkeypatch.setattr(waiting, "_has_ended", recording)
    playing = node.start(pause_between_nodes(node.backend))
    status, out, _ = croncord("job", "run", "rollout", "--wait")
    playing.result(HANG_SECONDS)
    assert (seen[0], seen[-1]) == ("pending", "failed")
    assert (status, out.splitlines()[0]) == (1, "rollout failed on 1 of 2 nodes.")


@pytest.mark.usefixtures("rollout")
def test_wait_fails_if_the_record_of_a_node_is_missing(run_with, monkeypatch):
    rows = workflow_records.workflow_runs
    monkeypatch.setattr(
        workflow_records,
        "workflow_runs",
        lambda *args: [run for run in rows(*args) if run.target != "n2"],
    )
    assert run_with("job run rollout --wait", "n2")[:2] == (
        1,
        "rollout succeeded on 1 of 2 nodes.\n",
    )


@pytest.mark.usefixtures("rollout")
def test_wait_prints_the_deciding_run_as_json(run_with):
    status, out, _ = run_with("job run rollout --wait --json", "n2")
    run = json.loads(out)
    assert (status, run["state"], run["node"]) == (1, "failed", "n2")
    assert [it["state"] for it in run["outcome"]["runs"]] == ["succeeded", "failed"]


@pytest.mark.usefixtures("rollout")
def test_follow_prints_the_logs_of_all_nodes(run_with):
    status, out, err = run_with("job run rollout --follow", "n2")
    assert (status, out) == (1, "rollout on n1\nrollout on n2\n")
    assert "failed on 1 of 2 nodes" in err


@pytest.mark.usefixtures("etl")
def test_a_skipped_run_is_not_a_success(run_with):
    assert run_with("job run extract --wait", skipping="extract")[0] == 1


@pytest.mark.usefixtures("etl")
def test_a_workflow_with_a_skipped_step_is_not_a_success(run_with):
    status, out, _ = run_with("job run extract --wait-workflow --json", skipping="load")
    assert (status, json.loads(out)["outcome"]) == (1, "incomplete")


@pytest.mark.usefixtures("etl")
def test_a_failed_workflow_is_retried_and_awaited(run_with, croncord, node):
    status, out, _ = run_with("job run extract --wait-workflow", "load")
    assert status == 1
    assert out.splitlines()[-1].startswith("Workflow failed: 1 of 2 steps succeeded")
    failed = node.state.result_of(node.state.job_named("load").id).worst.id
    assert croncord("run", "workflow", failed)[0] == 0
    assert croncord("run", "workflow", failed, "--wait")[0] == 1
    status, out, _ = run_with(f"run continue {failed} --wait")
    assert status == 0
    assert out.splitlines()[-1].startswith("Workflow succeeded: 2 of 2 steps succeeded")
