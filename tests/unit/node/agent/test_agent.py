"""What a node does with the runs that are its own: claim, start, end, report."""

from datetime import timedelta

import pytest

from croncord.domain.model import Dependency, JobSpec
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import LogInfo, RunFiles
from croncord.errors import Unreachable
from croncord.node.agent.starter import (
    BURST_HEAD_START_SECONDS,
    HEAD_START_SECONDS,
    head_start_seconds,
)
from croncord.protocol.ports import LogKey, UpstreamFiles
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import FinishRuns, RunResult
from tests.support.backend.scripted_runner import Play, ScriptedMachine, ScriptedRunner
from tests.support.builders import Cluster


async def test_an_assigned_run_is_claimed_started_and_reported(world):
    run_id = await world.trigger(Play(seconds=3, exit_code=0, output=b"one\ntwo\n"))
    await world.pass_time(1)
    assert world.run(run_id).state is RunState.RUNNING
    await world.pass_time(3)
    run = world.run(run_id)
    assert (run.state, run.exit_code, run.excerpt) == (RunState.SUCCEEDED, 0, "one\ntwo")
    assert (run.finished_at - run.started_at).total_seconds() == 3
    assert run.log.complete
    assert world.machine.parts == {}, "nothing is kept of what is agreed"
    assert world.journal.keys() == []


@pytest.mark.parametrize(
    ("play", "spec", "state", "reason"),
    [
        (Play(exit_code=3), {}, RunState.FAILED, None),
        (Play(start_error="no bash"), {}, RunState.FAILED, Reason.START_FAILED),
        (Play(seconds=9), {"timeout_seconds": 2}, RunState.TIMED_OUT, Reason.TIMEOUT),
    ],
)
async def test_the_result_is_reported_as_it_was(world, play, spec, state, reason):
    await world.job(**spec)
    run_id = await world.trigger(play)
    await world.pass_time(4)
    run = world.run(run_id)
    assert (run.state, run.reason) == (state, reason)
    assert run.detail == play.start_error


async def test_commands_do_not_wake_an_agent_without_runs(world, monkeypatch):
    await world.trigger(Play(seconds=1))
    await world.pass_time(5)
    wakeups = []
    monkeypatch.setattr(world.agent, "_reconcile", lambda: wakeups.append(1))
    await world.job(description="edited")
    await world.pass_time(1)
    assert wakeups == []


async def test_a_run_that_arrives_in_a_snapshot_is_started(world, monkeypatch):
    applier = world.replica._applier
    await world.pass_time(1)
    with monkeypatch.context() as without_commands:
        without_commands.setattr(applier, "_listeners", [])
        run_id = await world.trigger()
    await world.pass_time(1)
    assert world.machine.starts == []
    applier.restore(world.replica.status().applied_index, (applier.state, applier._requests))
    await world.pass_time(3)
    assert world.run(run_id).state is RunState.SUCCEEDED


async def test_a_run_of_another_node_is_left_alone(world):
    run_id = await world.trigger(node="n2")
    await world.pass_time(5)
    assert world.run(run_id).state is RunState.PENDING
    assert world.machine.starts == []


async def test_a_run_starts_when_it_is_due_by_the_leaders_clock_and_is_claimed_just_before(world):
    world.offset_ms = 30_000  # this node's clock shows half a minute too much
    run_id = await world.trigger(due_in=-30 + 10)
    await world.pass_time(7.5)
    assert world.run(run_id).state is RunState.PENDING, "it can still be called off"
    await world.pass_time(1)
    assert world.run(run_id).state is RunState.RUNNING
    assert world.machine.starts == []
    await world.pass_time(2)
    run = world.run(run_id)
    assert run.state is RunState.SUCCEEDED
    assert timedelta(0) <= run.started_at - run.due_at < timedelta(seconds=1)
    assert run.claimed_at < run.due_at


@pytest.mark.parametrize("offset_ms", [-20, 20], ids=["node behind", "node ahead"])
async def test_a_script_begins_when_its_instant_has_come_on_both_clocks(world, offset_ms):
    world.offset_ms = offset_ms
    run_id = await world.trigger(due_in=1)
    await world.pass_time(3)
    run, offset = world.run(run_id), timedelta(milliseconds=offset_ms)
    by_leader = run.started_at - run.due_at
    by_machine = by_leader + offset
    assert min(by_leader, by_machine) == timedelta()


@pytest.mark.parametrize("reading", ["now", "monotonic"])
async def test_a_node_that_is_held_up_after_a_look_at_a_clock_starts_nothing_early(
    world, monkeypatch, reading
):
    clock, instants = world.clock, []
    read, origin = getattr(clock, reading), clock.now() - timedelta(seconds=clock.monotonic())

    def read_and_lose_the_processor():
        seen = read()
        clock._move_to(clock._elapsed_seconds + 0.005)
        return seen

    async def launch(_runner, request):
        instants.append(origin + timedelta(seconds=request.not_before))
        world.machine.start(request)

    monkeypatch.setattr(ScriptedRunner, "launch", launch)
    monkeypatch.setattr(clock, reading, read_and_lose_the_processor)
    run_id = await world.trigger(due_in=HEAD_START_SECONDS)
    await world.pass_time()
    (instant,) = instants
    assert instant >= world.run(run_id).due_at


async def test_no_record_says_that_a_script_started_before_its_time(world):
    run_id = await world.trigger(Play(seconds=2), due_in=1)
    await world.pass_time(2)
    world.offset_ms = 3  # it is measured again and again, on busy machines
    await world.pass_time(3)
    run = world.run(run_id)
    assert (run.started_at, run.finished_at) == (run.due_at, run.due_at + timedelta(seconds=2))


async def test_a_run_that_was_taken_when_the_clock_was_set_back_does_not_stand_as_running(world):
    run_id = await world.trigger(due_in=1)
    await world.pass_time(0.5)
    assert world.run(run_id).state is RunState.RUNNING
    world.clock.step(-3600)
    await world.pass_time(2)
    run = world.run(run_id)
    assert (run.state, run.reason, run.started_at) == (RunState.FAILED, "start_failed", None)
    assert run.detail == "the clock was set back after the run was assigned to this node"


async def test_a_node_whose_clock_is_far_behind_says_so_and_starts_nothing(world):
    run_id = await world.trigger(due_in=1)
    await world.pass_time(0.5)
    world.clock.step(-3600)
    world.offset_ms = -3_600_000
    await world.pass_time(15)
    run = world.run(run_id)
    assert (run.state, run.reason, run.started_at) == (RunState.FAILED, "start_failed", None)
    assert run.detail == "the node's clock is 3600 s behind the leader's"


async def test_what_arrives_while_a_claim_is_under_way_goes_into_one_next_claim(world):
    run_ids = [await world.trigger() for _ in range(20)]
    await world.pass_time(1)
    assert {world.run(run_id).state for run_id in run_ids[-5:]} == {RunState.SUCCEEDED}
    assert len(world.commands(ClaimRuns)) <= 3


async def test_the_results_of_scripts_that_end_together_are_committed_together(world):
    run_ids = [await world.trigger(Play(seconds=600)) for _ in range(20)]
    await world.pass_time(1)
    for part in world.machine.parts.values():
        world.machine.end(part, 0, "killed")
    await world.pass_time(1)
    assert {world.run(run_id).state for run_id in run_ids[-5:]} == {RunState.KILLED}
    assert [len(command.results) for command in world.commands(FinishRuns)] == [20]


@pytest.mark.parametrize("weather", [["lost"], ["unknown"], ["lost", "unknown", "lost"]])
async def test_a_claim_or_result_that_gets_lost_is_repeated_and_nothing_starts_twice(
    world, weather
):
    world.replica.weather = [*weather, "fine", *weather]
    run_id = await world.trigger(Play(seconds=1))
    await world.pass_time(20)
    assert world.run(run_id).state is RunState.SUCCEEDED
    assert world.machine.starts == [LogKey(run_id, 1)]


async def test_without_a_quorum_nothing_starts(world):
    run_id = await world.trigger()
    world.replica.no_leader = True
    await world.pass_time(30)
    assert world.machine.starts == []
    world.replica.no_leader = False
    await world.pass_time(2)
    assert world.run(run_id).state is RunState.SUCCEEDED


async def test_a_kill_is_carried_out_reported_and_confirmed(world):
    run_id = await world.trigger(Play(seconds=60, term_seconds=2))
    await world.pass_time(1)
    await world.kill(run_id)
    await world.pass_time(1)
    run = world.run(run_id)
    assert run.state is RunState.RUNNING
    assert run.kill.signalled_at is not None
    await world.pass_time(2)
    run = world.run(run_id)
    assert (run.state, run.reason) == (RunState.KILLED, Reason.REQUESTED)
    assert run.kill.confirmed_at is not None


async def test_a_kill_reaches_a_run_that_is_claimed_and_not_started(world):
    run_id = await world.trigger(due_in=1.5)
    await world.pass_time(0.5)
    assert world.run(run_id).state is RunState.RUNNING
    await world.kill(run_id)
    await world.pass_time(3)
    run = world.run(run_id)
    assert (run.state, run.started_at) == (RunState.KILLED, None)
    assert world.machine.starts == []


async def test_a_kill_report_that_gets_lost_is_repeated(world):
    run_id = await world.trigger(Play(seconds=60, term_seconds=5))
    await world.pass_time(1)
    world.replica.weather = ["lost", "unknown"]
    await world.kill(run_id, grace_seconds=60)
    await world.pass_time(3)
    assert world.run(run_id).kill.signalled_at is not None


async def test_a_run_whose_job_changed_runs_as_it_was_decided(world):
    run_id = await world.trigger(due_in=5)
    await world.job(script="false")
    seen = []
    launch = ScriptedMachine.start
    world.machine.start = lambda request: (seen.append(request), launch(world.machine, request))
    await world.pass_time(7)
    assert world.run(run_id).state is RunState.SUCCEEDED
    assert seen[0].script == b"true"


async def test_a_script_finds_its_run_in_its_environment(world):
    await world.job(environment={"A": "job", "B": "job", "CRONCORD_NODE": "forged"})
    seen = []
    launch = ScriptedMachine.start
    world.machine.start = lambda request: (seen.append(request), launch(world.machine, request))
    await world.replica.propose(
        TriggerRun(at=world.now, job_id="j", run_id="r9", environment={"B": "run"})
    )
    await world.assign("r9")
    await world.pass_time(1)
    assert seen[0].environment == {
        "A": "job",
        "B": "run",
        "CRONCORD_JOB": "job",
        "CRONCORD_JOB_ID": "j",
        "CRONCORD_RUN_ID": "r9",
        "CRONCORD_NOMINAL_TIME": "2026-03-01T12:00:00.000Z",
        "CRONCORD_BUSINESS_DATE": "2026-03-01",
        "CRONCORD_ATTEMPT": "1",
        "CRONCORD_TRIGGER": "manual",
        "CRONCORD_NODE": "n1",
        "CRONCORD_FENCE": "1",
        "CRONCORD_SHARD_INDEX": "0",
        "CRONCORD_SHARD_COUNT": "1",
    }


@pytest.mark.parametrize(("given_ahead", "is_ready"), [(1.4, False), (1.9, True)])
async def test_what_the_leader_gave_out_earlier_is_made_ready_earlier(world, given_ahead, is_ready):
    run = await world.trigger(due_in=given_ahead)
    await world.pass_time(0.5)
    assert bool(world.agent._starting) == is_ready
    assert world.machine.starts == []
    await world.pass_time(2)
    assert [key.run_id for key in world.machine.starts] == [run]


@pytest.mark.parametrize(
    ("jobs", "jitter_seconds", "head_start"),
    [(1, 0, HEAD_START_SECONDS), (1, 60, HEAD_START_SECONDS), (90, 60, BURST_HEAD_START_SECONDS)],
)
def test_one_of_many_is_known_by_when_its_scheduled_run_was_decided(
    jobs, jitter_seconds, head_start
):
    cluster = Cluster("n1")
    for number in range(jobs):
        cluster.add_job(f"job{number}", jitter_seconds=jitter_seconds)
    while not cluster.open_runs():
        cluster.now = cluster.plan().wake_at
        cluster.decide()
    assert {head_start_seconds(run) for run in cluster.open_runs()} == {head_start}


async def after_a_run_with_files(world):
    """Give this node a run that comes after one that left files on another; returns its id."""
    spec = JobSpec(name="next", script="true", after=(Dependency(job="job"),))
    await world.replica.propose(PutJob(at=world.now, job_id="k", spec=spec, next_due=None))
    before = await world.trigger(node="n2")
    claims = (Claim(run_id=before, attempt=1),)
    await world.replica.propose(ClaimRuns(at=world.now, node="n2", claims=claims))
    end = RunResult(
        run_id=before,
        attempt=1,
        state=RunState.SUCCEEDED,
        finished_at=world.now,
        files=RunFiles(count=1, bytes=1, stored=LogInfo(bytes=2, sha256="f" * 64)),
    )
    await world.replica.propose(FinishRuns(at=world.now, node="n2", results=(end,)))
    (run,) = world.replica.state.open_runs.values()
    await world.assign(run.id)
    return run.id


async def test_a_run_waits_for_the_files_of_the_run_before_it(world, monkeypatch, tmp_path):
    fetched = tmp_path / "fetched"

    async def fetch(_runner, _key, before):
        assert [run.job for run in before] == ["job"]
        if not fetched.exists():
            raise Unreachable("n2 is silent")
        return UpstreamFiles(directory=fetched, paths={before[0].id: {"a": "job/a"}})

    monkeypatch.setattr(ScriptedRunner, "fetch_files", fetch)
    await world.crash()
    world.boot()
    run = await after_a_run_with_files(world)
    await world.pass_time(5)
    assert world.machine.starts == []
    fetched.mkdir()
    await world.pass_time(2)
    assert world.run(run).state is RunState.SUCCEEDED
    assert not fetched.exists(), "nobody took it"


async def test_a_run_does_not_start_without_the_files_of_the_run_before_it(world):
    run = await after_a_run_with_files(world)
    await world.pass_time(29)
    assert world.run(run).finished_at is None
    await world.pass_time(3)
    row = world.run(run)
    assert (row.state, row.reason) == (RunState.FAILED, Reason.START_FAILED)
    assert row.detail.startswith("could not fetch the upstream artifacts from job: ")


async def test_a_run_that_belongs_to_the_host_is_not_started(world):
    await world.crash()
    world.boot(skip_cause=lambda _: "cron runs it")
    run_id = await world.trigger()
    await world.pass_time(2)
    run = world.run(run_id)
    assert (run.state, run.started_at, run.detail) == (RunState.SKIPPED, None, "cron runs it")
