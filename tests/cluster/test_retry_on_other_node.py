"""A retry leaves its node also if the only other node is the leader."""

import pytest

from tests.cluster.test_workers import FleetWithWorker
from tests.support.nodes.fleet import Fleet, wait_for

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize(
    ("kind", "members"), [(Fleet, 2), (FleetWithWorker, 1)], ids=["two members", "with a worker"]
)
def test_a_retry_moves_to_the_leader(tmp_path, kind, members):
    with kind(tmp_path, members) as fleet:
        leader = fleet.leader()
        script = f'test "$CRONCORD_NODE" = {leader.name}'
        retries = {"count": 1, "delay_seconds": 0, "other_node": True}
        leader.post("/api/v1/jobs", {"name": "moves", "script": script, "retries": retries})

        def run_that_began_elsewhere():
            run = fleet.wait_run(leader.post("/api/v1/jobs/moves/run")["id"])
            return run if run["attempts"] else None

        run = wait_for(run_that_began_elsewhere, what="a first attempt on the other node")
        assert (run["state"], run["node"]) == ("succeeded", leader.name)
