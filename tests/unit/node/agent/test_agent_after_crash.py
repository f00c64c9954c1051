"""What a node does after a crash, after silence, and when it cannot make notes."""

import asyncio

import pytest
from msgspec import structs

from croncord.domain.model import Misfire
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.node.agent.journal import Note
from croncord.protocol.ports import LogKey
from croncord.state.cluster.nodes import MarkNodes, PutNode
from croncord.state.runs.claims import Claim, ClaimRuns
from tests.support.backend.scripted_runner import Play
from tests.support.backend.volatile_journal import VolatileJournal
from tests.support.builders import node

ME = "n1"


async def test_a_result_waits_for_a_quorum_even_over_a_restart(world):
    run_id = await world.trigger(Play(seconds=1, exit_code=4))
    await world.pass_time(0.5)
    world.replica.no_leader = True
    await world.pass_time(30)
    assert world.run(run_id).state is RunState.RUNNING
    await world.crash()
    world.boot()
    await world.pass_time(5)
    world.replica.no_leader = False
    await world.pass_time(10)
    assert (world.run(run_id).state, world.run(run_id).exit_code) == (RunState.FAILED, 4)
    assert world.machine.starts == [LogKey(run_id, 1)]


async def test_a_kill_is_carried_out_after_a_restart(world):
    run_id = await world.trigger(Play(seconds=60))
    await world.pass_time(1)
    await world.crash()
    await world.kill(run_id)
    world.boot()
    await world.pass_time(1)
    assert world.run(run_id).state is RunState.KILLED


async def test_a_kill_that_was_committed_needs_no_quorum_to_be_carried_out_after_a_restart(world):
    run_id = await world.trigger(Play(seconds=60))
    await world.pass_time(1)
    await world.crash()
    await world.kill(run_id)
    world.replica.no_leader = True
    world.boot()
    await world.pass_time(5)
    assert world.machine.running() == []
    world.replica.no_leader = False
    await world.pass_time(10)
    assert world.run(run_id).state is RunState.KILLED


async def test_a_running_script_is_adopted_after_a_restart(world):
    run_id = await world.trigger(Play(seconds=10, exit_code=7))
    await world.pass_time(2)
    await world.crash()
    await world.pass_time(2)
    world.boot()
    await world.pass_time(8)
    assert (world.run(run_id).state, world.run(run_id).exit_code) == (RunState.FAILED, 7)
    assert world.machine.starts == [LogKey(run_id, 1)]


async def test_a_script_that_ended_while_the_daemon_was_away_has_its_true_result(world):
    run_id = await world.trigger(Play(seconds=3, output=b"bye\n"))
    await world.pass_time(1)
    await world.crash()
    await world.pass_time(30)
    world.boot()
    await world.pass_time(1)
    run = world.run(run_id)
    assert (run.state, run.excerpt) == (RunState.SUCCEEDED, "bye")
    assert (run.finished_at - run.started_at).total_seconds() == 3


async def test_a_machine_that_lost_power_reports_its_runs_as_lost(world):
    run_id = await world.trigger(Play(seconds=10))
    await world.pass_time(1)
    await world.crash()
    world.machine.reboot()
    world.boot()
    await world.pass_time(1)
    assert (world.run(run_id).state, world.run(run_id).reason) == (
        RunState.LOST,
        Reason.NODE_RESTARTED,
    )


async def test_a_claimed_run_that_never_started_starts_after_a_restart_in_its_window(world):
    run_id = await world.trigger(due_in=1.5)
    await world.pass_time(0.5)
    await world.crash()
    await world.pass_time(20)
    world.boot()
    await world.pass_time(1)
    assert world.run(run_id).state is RunState.SUCCEEDED
    assert world.machine.starts == [LogKey(run_id, 1)]


async def test_a_claimed_run_that_never_started_is_too_late_after_its_window(world):
    await world.job(misfire=Misfire(window_seconds=60))
    run_id = await world.trigger(due_in=1.5)
    await world.pass_time(0.5)
    await world.crash()
    await world.clock.advance(120)
    world.boot()
    await world.pass_time(1)
    run = world.run(run_id)
    assert (run.state, run.reason, run.started_at) == (RunState.LOST, Reason.NODE_RESTARTED, None)
    assert "by the latest allowed start time" in run.detail
    assert world.machine.starts == []


async def test_a_late_start_waits_for_confirmation_by_a_quorum(world):
    run_id = await world.trigger(due_in=1.5)
    await world.pass_time(0.5)
    await world.crash()
    await world.pass_time(20)
    world.replica.no_leader = True
    world.boot()
    await world.pass_time(20)
    assert world.machine.starts == []
    await world.declare_lost(run_id)
    world.replica.no_leader = False
    await world.pass_time(3)
    assert world.machine.starts == [], "what was declared lost meanwhile does not start"
    assert world.run(run_id).state is RunState.LOST


@pytest.mark.parametrize(
    ("note", "since", "starts"),
    [
        (Note.CLAIMING, "the machine was restarted", 1),
        (Note.STARTING, "the daemon was killed", 1),
        (Note.STARTING, "the machine was restarted", 0),
        (Note.STARTING, "the disk went back", 0),
        (None, "the daemon was killed", 1),
        (None, "the machine was restarted", 0),
        (None, "the disk went back", 0),
        (None, "the notes are gone", 0),
    ],
)
async def test_a_run_the_runner_never_heard_of_is_not_started_on_a_guess(
    world, note, since, starts
):
    run_id = await world.trigger(due_in=1.5)
    await world.pass_time(0.5)
    await world.crash()
    await world.journal.forget([LogKey(run_id, 1)])
    if note is not None:
        await world.journal.write(note, [LogKey(run_id, 1)])
    if since == "the machine was restarted":
        world.journal.reboot()
    if since == "the notes are gone":
        world.journal = VolatileJournal()
    world.replica.rolled_back = since == "the disk went back"
    world.boot()
    await world.pass_time(5)
    run = world.run(run_id)
    lost = (RunState.LOST, Reason.NODE_RESTARTED)
    assert (run.state, run.reason) == ((RunState.SUCCEEDED, None) if starts else lost)
    assert len(world.machine.starts) == starts


@pytest.mark.parametrize(
    ("since", "state"),
    [
        ("the daemon was killed", RunState.SUCCEEDED),
        ("the machine was restarted", RunState.LOST),
        ("the disk went back", RunState.LOST),
    ],
)
async def test_a_due_run_whose_claim_was_committed_when_its_node_died(world, since, state):
    unsubscribe = world.replica.subscribe(
        lambda _index, command, _outcome: isinstance(command, ClaimRuns) and world.life.cancel()
    )
    run_id = await world.trigger()
    await world.pass_time(1)
    assert (world.run(run_id).state, world.machine.starts) == (RunState.RUNNING, [])
    unsubscribe()
    if since == "the machine was restarted":
        world.journal.reboot()
    world.replica.rolled_back = since == "the disk went back"
    world.boot()
    await world.pass_time(5)
    assert world.run(run_id).state is state
    assert len(world.machine.starts) == (state is RunState.SUCCEEDED)


async def claimed_along(world):
    """Have a run asked for, given to this node and claimed for it before the node looks."""
    await world.crash()
    run_id = await world.trigger(Play(seconds=10))
    claims = (Claim(run_id=run_id, attempt=1),)
    await world.replica.propose(ClaimRuns(at=world.now, node=ME, claims=claims))
    world.boot()
    await world.pass_time(1)
    return LogKey(run_id, 1)


async def test_a_run_that_the_leader_claimed_waits_for_no_note(world):
    key = await claimed_along(world)
    assert (world.machine.starts, world.journal.keys()) == ([key], [])


@pytest.mark.parametrize("overtaken", [None, Note.CLAIMING])
async def test_such_a_run_does_not_start_again_when_its_directory_went_with_the_power(
    world, overtaken
):
    key = await claimed_along(world)
    if overtaken:
        await world.journal.write(overtaken, [key])
    await world.crash()
    world.machine.reboot()
    world.machine.parts.clear()
    world.journal.reboot()
    world.boot()
    await world.pass_time(5)
    assert (world.run(key.run_id).state, world.machine.starts) == (RunState.LOST, [key])


async def test_a_node_whose_disk_went_back_starts_what_it_is_given_since(world):
    world.replica.rolled_back = True
    run_id = await world.trigger()
    await world.pass_time(1)
    assert world.run(run_id).state is RunState.SUCCEEDED


async def test_notes_of_a_disk_that_went_back_start_nothing(world):
    run_id = await world.trigger(due_in=1.5)
    await world.pass_time(0.5)
    await world.crash()  # claimed and not started, says the old copy; it was started since
    world.replica.rolled_back = True
    world.boot()
    await world.pass_time(5)
    assert (world.run(run_id).state, world.machine.starts) == (RunState.LOST, [])


async def test_a_run_declared_lost_continues_and_its_real_result_replaces_that(world):
    run_id = await world.trigger(Play(seconds=10))
    await world.pass_time(1)
    await world.declare_lost(run_id)
    await world.pass_time(3)
    assert world.run(run_id).state is RunState.LOST
    assert world.machine.running() == [LogKey(run_id, 1)]
    await world.pass_time(10)
    assert world.run(run_id).state is RunState.SUCCEEDED


async def know(world, **fields):
    """Register the node in the cluster."""
    await world.replica.propose(PutNode(at=world.now, node=node(ME, **fields)))


async def test_a_run_declared_lost_counts_as_running_as_soon_as_its_node_is_heard_again(world):
    await know(world)
    run_id = await world.trigger(Play(seconds=1000))
    await world.pass_time(1)
    await world.replica.propose(MarkNodes(at=world.now, term=9, down=(ME,)))
    await world.declare_lost(run_id)
    await world.pass_time(3)
    assert world.run(run_id).state is RunState.LOST
    await world.replica.propose(MarkNodes(at=world.now, term=9, up=(ME,)))
    await world.pass_time(1)
    assert world.run(run_id).state is RunState.RUNNING
    await world.kill(run_id)
    await world.pass_time(1)
    assert (world.run(run_id).state, world.machine.parts) == (RunState.KILLED, {})


async def test_the_next_attempt_does_not_start_beside_one_that_was_taken_for_lost(world):
    await know(world)
    await world.job(delivery="at_least_once")
    run_id = await world.trigger(Play(seconds=10))
    await world.pass_time(1)
    await world.declare_lost(run_id)
    await world.assign(run_id, attempt=2)
    await world.pass_time(12)
    assert (world.run(run_id).state, world.run(run_id).attempt) == (RunState.SUCCEEDED, 1)
    assert world.machine.starts == [LogKey(run_id, 1)]


@pytest.mark.parametrize("given_out", ["before it is back", "when it is back"])
async def test_no_other_run_of_the_job_starts_beside_one_that_was_taken_for_lost(world, given_out):
    await know(world)
    await world.job(overlap="skip")
    lost = await world.trigger(Play(seconds=10))
    await world.pass_time(1)
    await world.crash()
    await world.declare_lost(lost)
    if given_out == "before it is back":
        other = await world.trigger()
        world.boot()
    else:
        world.boot()
        other = await world.trigger()
    await world.pass_time(5)
    assert [world.run(run_id).state for run_id in (lost, other)] == ["running", "pending"]
    await world.pass_time(10)
    assert world.machine.starts == [LogKey(lost, 1), LogKey(other, 1)]


async def test_what_waits_for_another_run_continues_when_its_job_allows_both(world):
    await know(world)
    await world.job(overlap="queue_all")
    lost = await world.trigger(Play(seconds=1000))
    await world.pass_time(1)
    await world.crash()
    await world.declare_lost(lost)
    other = await world.trigger()
    world.boot()
    await world.pass_time(5)
    assert world.run(other).state is RunState.PENDING
    await world.job(overlap="allow")
    await world.pass_time(5)
    assert world.machine.starts == [LogKey(lost, 1), LogKey(other, 1)]


async def test_a_kill_of_a_lost_run_is_carried_out_when_its_node_is_back(world):
    await know(world)
    run_id = await world.trigger(Play(seconds=1000))
    await world.pass_time(1)
    await world.crash()
    await world.declare_lost(run_id)
    await world.kill(run_id)
    world.boot()
    await world.pass_time(1)
    assert (world.run(run_id).state, world.machine.parts) == (RunState.KILLED, {})


async def test_an_attempt_that_was_replaced_elsewhere_is_ended(world):
    await world.job(delivery="at_least_once")
    run_id = await world.trigger(Play(seconds=1000))
    await world.pass_time(1)
    await world.declare_lost(run_id)
    await world.assign(run_id, attempt=2, node="n2")
    claims = (Claim(run_id=run_id, attempt=2),)
    await world.replica.propose(ClaimRuns(at=world.now, node="n2", claims=claims))
    await world.pass_time(2)
    run = world.run(run_id)
    assert (run.attempt, run.node, run.state) == (2, "n2", RunState.RUNNING)
    assert world.machine.parts == {}


async def test_an_attempt_whose_record_the_state_has_dropped_is_ended(world):
    await world.job(delivery="at_least_once")
    run_id = await world.trigger(Play(seconds=1000))
    await world.pass_time(1)
    await world.declare_lost(run_id)
    await world.assign(run_id, attempt=2, node="n2")
    state = world.replica.state
    state.close_run(structs.replace(state.open_runs[run_id], state=RunState.KILLED))
    state.recent.clear()
    await world.pass_time(2)
    assert world.machine.parts == {}


async def test_a_node_that_drains_claims_nothing_more_and_leaves_what_runs(world):
    running = await world.trigger(Play(seconds=60))
    ending = await world.trigger(Play(seconds=2))
    await world.pass_time(1)
    draining = asyncio.create_task(world.agent.drain(timeout_seconds=5))
    await world.pass_time(1)
    late = await world.trigger()
    await world.pass_time(2)
    await draining
    assert world.run(ending).state is RunState.SUCCEEDED
    assert world.run(late).state is RunState.PENDING
    await world.crash()
    assert world.machine.running() == [LogKey(running, 1)]


async def test_a_node_that_drains_lets_start_what_waits_for_its_instant(world):
    run_id = await world.trigger(Play(seconds=60), due_in=1)
    await world.pass_time(0.75)
    await world.clock.advance(0.2)
    await world.pass_time()
    assert world.journal.note(LogKey(run_id, 1)) is Note.STARTING
    draining = asyncio.create_task(world.agent.drain(timeout_seconds=5))
    await world.pass_time()
    assert not draining.done()
    await world.pass_time(1.5)
    await draining
    await world.crash()
    assert world.machine.running() == [LogKey(run_id, 1)]


async def test_a_node_that_drains_reports_a_short_run_that_it_has_claimed(world):
    """Otherwise the job's next runs wait until this node is back."""
    run_id = await world.trigger(Play(seconds=0.5), due_in=1)
    await world.pass_time(0.75)
    draining = asyncio.create_task(world.agent.drain(timeout_seconds=5))
    while not draining.done():
        await world.pass_time(0.05)
    assert world.run(run_id).state is RunState.SUCCEEDED


async def test_a_node_that_cannot_make_notes_claims_nothing(forgetful_world):
    world = forgetful_world
    world.journal.refuses = set(Note)
    run_id = await world.trigger()
    await world.pass_time(5)
    assert world.run(run_id).state is RunState.PENDING
    world.journal.refuses = set()
    await world.pass_time(2)
    assert world.run(run_id).state is RunState.SUCCEEDED


async def test_a_start_that_cannot_be_noted_does_not_happen(forgetful_world):
    world = forgetful_world
    world.journal.refuses = {Note.STARTING}
    run_id = await world.trigger(due_in=1.5)
    await world.pass_time(3)
    run = world.run(run_id)
    assert (run.state, run.reason) == (RunState.FAILED, Reason.START_FAILED)
    assert run.detail == "the disk is full"
    assert world.machine.starts == []
