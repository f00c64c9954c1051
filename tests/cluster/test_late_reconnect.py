"""A daemon that was away for long finds its script again, also one that the previous release started."""

from pathlib import Path

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import lost_after
from tests.support.releases import releases

pytestmark = pytest.mark.cluster

SCRIPT = """n=0; touch {flag}.begun
while [ ! -e {flag} ]; do n=$((n+1)); echo line $n; sleep 0.2; done
echo end; exit 3
"""


def test_what_was_taken_for_lost_is_followed_again_to_its_true_end(tmp_path):
    flag = tmp_path / "flag"
    fleet = Fleet(tmp_path).running(lost_after(8))
    away, other = fleet["n2"], fleet["n1"]
    for node in fleet.nodes:
        node.release = releases()[-1]
    with fleet:
        job = {"name": "long", "script": SCRIPT.format(flag=flag), "target": {"nodes": ["n2"]}}
        other.post("/api/v1/jobs", job)
        run = other.post("/api/v1/jobs/long/run")["id"]
        wait_for(lambda: Path(f"{flag}.begun").exists(), what="the script to begin")
        away.kill()
        fleet.wait_run(run, "lost", node=other)

        away.release = None
        away.start()
        again = fleet.wait_run(run, "running", node=other)
        assert again["lost_at"] < again["reconnected_at"]
        second = fleet.wait_run(other.post("/api/v1/jobs/long/run")["id"], node=other)
        assert (second["state"], second["reason"]) == ("skipped", "overlap")

        def output():
            answer = other.call("GET", f"/api/v1/runs/{run}/log?stale=allow")
            return answer.body if answer.status == 200 else b""

        before = len(wait_for(output, what="the log at another node"))
        wait_for(lambda: len(output()) > before, what="output to go on at another node")
        flag.touch()
        ended = fleet.wait_run(run, "succeeded", "failed", "lost", node=other)
        assert (ended["state"], ended["exit_code"]) == ("failed", 3)
        assert ended["excerpt"].endswith("end")
