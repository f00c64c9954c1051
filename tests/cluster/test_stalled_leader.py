"""Scheduling continues on another node when the leader's event loop stalls."""

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.stalling_node import STALLING, Stalled

pytestmark = pytest.mark.cluster


def test_a_leader_whose_event_loop_stalls_transfers_leadership(tmp_path):
    starts = tmp_path / "starts"
    starts.touch()
    with Fleet(tmp_path).running(STALLING) as fleet:
        script = f'echo "$CRONCORD_RUN_ID" >> {starts}\n'
        job = {"name": "often", "schedule": "* * * * * *", "script": script, "overlap": "allow"}
        fleet["n1"].post("/api/v1/jobs", job)
        wait_for(starts.read_text, what="the first run")
        leader, other, _ = fleet.leader_first()

        def current_leader():
            return other.get("/api/v1/cluster?stale=allow")["leader"]

        with Stalled(leader):
            wait_for(lambda: current_leader() not in {None, leader.name}, what="another leader")
            count = len(starts.read_text().split())
            wait_for(lambda: len(starts.read_text().split()) >= count + 3, what="further runs")
            assert current_leader() != leader.name
            assert "gave up leadership because its event loop" in leader.log.read_text()
        metrics = leader.call("GET", "/metrics").body.decode()
        assert "croncord_leader_stall_transfers_total 0\n" not in metrics
        assert "\ncroncord_leader_stall_transfers_total " in metrics
    started = starts.read_text().split()
    assert len(started) == len(set(started))
