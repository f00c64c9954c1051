"""What a leader decides by itself, and what is agreed together with a request for a run."""

import asyncio

import pytest
from replica_group import put

from croncord.errors import LeaderChanged
from croncord.state.commands import Assignment, AssignRuns, Claim, ClaimRuns, TriggerRun


async def test_a_leader_decides_from_its_own_copy_as_long_as_it_leads(group):
    leader = await group.leader()
    follower = next(r for r in group.replicas.values() if r is not leader)
    await group.until(leader.own_term)
    assert leader.own_term() == leader.status().term
    assert follower.own_term() == 0
    await leader.propose(put("known"), own_term=leader.own_term(), timeout_seconds=20)
    other_term = leader.own_term() + 1
    for replica, term in ((leader, other_term), (follower, leader.own_term())):
        with pytest.raises(LeaderChanged):
            await replica.propose(put("old news"), own_term=term, timeout_seconds=20)
    await group.digests()
    assert list(leader.state.jobs) == ["known"]


def let_assignments_follow(replica):
    def assign(asked):  # as the dispatcher does, while its node leads
        if replica.status().role != "leader":
            return ()
        given = Assignment(run_id=asked.run_id, attempt=1, node="ada")
        claim = ClaimRuns(at=asked.at, node="ada", claims=(Claim(run_id=asked.run_id, attempt=1),))
        return AssignRuns(at=asked.at, term=replica.status().term, assignments=(given,)), claim

    replica.agree_along(assign)


async def test_what_follows_from_a_request_is_agreed_right_behind_it(group):
    leader, seen = await group.leader(), []
    leader.subscribe(lambda _i, command, _o: seen.append(type(command).__name__))
    for replica in group.replicas.values():
        let_assignments_follow(replica)
    await leader.propose(put("job"), timeout_seconds=20)
    for name, replica in group.replicas.items():
        await leader.barrier(timeout_seconds=20)
        asked = TriggerRun(at=put("job").at, job_id="job", run_id=name)
        await replica.propose(asked, timeout_seconds=20)
    await group.digests()
    assert seen == ["PutJob", *3 * ["TriggerRun", "AssignRuns", "ClaimRuns"]]


async def test_nothing_follows_a_request_that_another_change_came_before(group):
    leader, seen = await group.leader(), []
    leader.subscribe(lambda _i, command, _o: seen.append(type(command).__name__))
    let_assignments_follow(leader)
    await leader.propose(put("job"), timeout_seconds=20)
    asked = TriggerRun(at=put("job").at, job_id="job", run_id="run")
    changes = [leader.propose(each, timeout_seconds=20) for each in (put("other"), asked)]
    await asyncio.gather(*changes)
    await group.digests()
    assert seen == ["PutJob", "PutJob", "TriggerRun"]
