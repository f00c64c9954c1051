"""A member that is stopped hands its leadership over, and later gets what it has missed."""

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import tuned

pytestmark = pytest.mark.cluster

SHORT_LOG = {"raft.applier.SNAPSHOT_ENTRIES": 5, "raft.replica.EngineSettings": {"entries_kept": 1}}


def test_a_leader_transfers_leadership_before_it_exits(own_fleet):
    leader, heir, third = own_fleet.leader_first()
    third.kill()  # after the leader's exit, no election can succeed
    term = heir.get("/api/v1/cluster")["term"]
    assert leader.stop() == 0
    assert heir.get("/api/v1/cluster?stale=allow")["term"] > term


@pytest.mark.parametrize("changes", [{}, SHORT_LOG], ids=["raft log", "snapshot"])
def test_a_member_that_was_offline_gets_the_records_of_the_runs_meanwhile(tmp_path, changes):
    with Fleet(tmp_path).running(tuned(changes)) as fleet:
        leader, offline, other = fleet.leader_first()
        assert offline.stop() == 0
        job = {"name": "job", "script": "true", "target": {"nodes": [other.name]}}
        leader.post("/api/v1/jobs", job)
        runs = {fleet.wait_run(leader.post("/api/v1/jobs/job/run")["id"])["id"] for _ in range(12)}
        offline.start()
        fleet.wait_ready()

        def own_records():
            items = offline.get("/api/v1/runs?state=succeeded&stale=allow")["items"]
            return {it["id"] for it in items}

        wait_for(lambda: own_records() == runs, what="the missing records")
        for node in (leader, other):
            node.kill()
        assert own_records() == runs
