"""What a leader decides by itself, and what is agreed together with a request for a run."""

import asyncio
from unittest import mock

import pytest

from croncord.errors import LeaderChanged
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import Assignment, AssignRuns
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.raft.raft_commands import put
from tests.unit.raft.replica_group import in_engine


async def test_a_leader_decides_from_its_own_copy_as_long_as_it_leads(group):
    leader = await group.leader()
    follower = next(r for r in group.replicas.values() if r is not leader)
    await eventually(leader.own_term)
    assert leader.own_term() == leader.status().term
    assert follower.own_term() == 0
    await leader.propose(put("known"), own_term=leader.own_term(), timeout_seconds=HANG_SECONDS)
    other_term = leader.own_term() + 1
    for replica, term in ((leader, other_term), (follower, leader.own_term())):
        with pytest.raises(LeaderChanged):
            await replica.propose(put("old news"), own_term=term, timeout_seconds=HANG_SECONDS)
    await group.digests()
    assert list(leader.state.jobs) == ["known"]


def let_assignments_follow(replica, node="ada"):
    def assign(asked):  # as the dispatcher does, while its node leads
        if replica.status().role != "leader":
            return ()
        given = Assignment(run_id=asked.run_id, attempt=1, node=node)
        claim = ClaimRuns(at=asked.at, node=node, claims=(Claim(run_id=asked.run_id, attempt=1),))
        return AssignRuns(at=asked.at, term=replica.status().term, assignments=(given,)), claim

    replica.set_follow_up_planner(assign)


async def test_what_follows_from_a_request_is_committed_right_behind_it(group):
    leader, seen = await group.leader(), []
    leader.subscribe(lambda _i, command, _o: seen.append(type(command).__name__))
    for replica in group.replicas.values():
        let_assignments_follow(replica)
    await leader.propose(put("job"), timeout_seconds=HANG_SECONDS)
    for name, replica in group.replicas.items():
        await leader.barrier(timeout_seconds=HANG_SECONDS)
        asked = TriggerRun(at=put("job").at, job_id="job", run_id=name)
        await replica.propose(asked, timeout_seconds=HANG_SECONDS)
    await group.digests()
    assert seen == ["PutJob", *3 * ["TriggerRun", "AssignRuns", "ClaimRuns"]]


async def test_nothing_follows_a_request_that_another_change_came_before(group):
    leader, seen = await group.leader(), []
    leader.subscribe(lambda _i, command, _o: seen.append(type(command).__name__))
    let_assignments_follow(leader)
    await leader.propose(put("job"), timeout_seconds=HANG_SECONDS)
    asked = TriggerRun(at=put("job").at, job_id="job", run_id="run")
    changes = [leader.propose(each, timeout_seconds=HANG_SECONDS) for each in (put("other"), asked)]
    await asyncio.gather(*changes)
    await group.digests()
    assert seen == ["PutJob", "PutJob", "TriggerRun"]


@pytest.fixture
async def silent_group(group):
    """A group whose leader sends no heartbeat within a test, once it is elected."""
    leader = await group.leader()
    for replica in group.replicas.values():
        conf = replica._engine._engine.conf
        conf.connectionTimeout, conf.appendEntriesPeriod = 600, 500
    engine = leader._engine._engine
    await eventually(
        lambda: engine._SyncObj__newAppendEntriesTime > engine.now() + 100, "the last heartbeat"
    )
    await group.digests()
    return group


async def ask_for_a_run(group, asked, node):
    """Have a run agreed for a node; returns the index of its claim."""
    leader = await group.leader()
    let_assignments_follow(leader, node)
    await leader.propose(put("job"), timeout_seconds=HANG_SECONDS)
    await group.digests()
    before = leader.status().applied_index
    await asked.propose(
        TriggerRun(at=put("job").at, job_id="job", run_id="run"), timeout_seconds=HANG_SECONDS
    )
    return before + 3


async def test_a_claim_is_sent_first_to_its_node_and_to_readers(silent_group):
    leader = await silent_group.leader()
    runner, other = (it for it in silent_group.replicas.values() if it is not leader)
    claimed = await ask_for_a_run(silent_group, leader, runner.status().name)
    await eventually(lambda: runner.status().applied_index == claimed)
    # Messages arrive in order: once this marker is there, so is all that the leader sent before.
    with mock.patch.object(other._applier, "check_digest") as marker:
        await in_engine(leader, lambda engine: engine.announce_digest(0, "marker"))
        await eventually(lambda: marker.called)
    assert await in_engine(other, lambda engine: engine.commit_index) == claimed - 3
    assert other.status().applied_index == claimed - 3
    await other.barrier(timeout_seconds=HANG_SECONDS)
    assert other.state.digest() == leader.state.digest()


@pytest.mark.parametrize("case", ["asked of a follower", "for a worker"])
async def test_a_claim_that_others_wait_for_is_sent_to_all(silent_group, case):
    leader = await silent_group.leader()
    runner, other = (it for it in silent_group.replicas.values() if it is not leader)
    asked, node = (leader, "dan") if case == "for a worker" else (other, runner.status().name)
    claimed = await ask_for_a_run(silent_group, asked, node)
    await eventually(lambda: other.status().applied_index == claimed)
    assert len(await silent_group.digests()) == 1


async def test_the_next_heartbeat_carries_a_claim_to_the_others(group):
    leader = await group.leader()
    runner, other = (it for it in group.replicas.values() if it is not leader)
    claimed = await ask_for_a_run(group, leader, runner.status().name)
    await eventually(lambda: other.status().applied_index >= claimed)
    assert len(await group.digests()) == 1
