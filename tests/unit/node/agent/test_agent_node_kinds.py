"""The agent of a member that runs no jobs, and of an ephemeral worker."""

from croncord.domain.runs.lifecycle import Reason, RunState
from tests.support.builders import node


async def test_a_member_without_jobs_starts_no_script_that_was_claimed_for_it(world):
    run_id = await world.trigger(due_in=2)
    await world.pass_time(0.25)
    assert world.run(run_id).state is RunState.RUNNING
    await world.crash()
    world.boot(runs_jobs=False)
    await world.pass_time(3)
    run = world.run(run_id)
    assert (run.state, run.reason) == (RunState.FAILED, Reason.START_FAILED)
    assert "run_jobs = false" in run.detail
    assert world.machine.starts == []


async def test_an_ephemeral_worker_claims_a_run_only_when_it_is_due(world):
    name = world.replica.status().name
    world.replica.state.nodes[name] = node(name, role="worker", ephemeral_seconds=60)
    run_id = await world.trigger(due_in=2)
    await world.pass_time(1.75)
    assert world.run(run_id).state is RunState.PENDING
    await world.pass_time(0.5)
    assert len(world.machine.starts) == 1
