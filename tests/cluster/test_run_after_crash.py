"""A host crashes during a run, and is off when the job is due again."""

import json
import time
from datetime import datetime

import pytest

from tests.cluster.test_logs_after_power_loss import cut_power
from tests.support.nodes.fleet import Fleet, wait_for

pytestmark = pytest.mark.cluster


def test_the_dead_run_does_not_overlap_the_next(tmp_path):
    started = tmp_path / "started"
    script = f"test -e {started} && exit; touch {started}; sleep 600"
    with Fleet(tmp_path, 1) as fleet:
        node = fleet["n1"]
        node.post("/api/v1/jobs", {"name": "job", "script": script, "schedule": "*/3 * * * * *"})
        wait_for(lambda: started.exists() and any(node.data_dir.glob("runs/*/main")))
        cut_at = cut_power(node)
        for meta in node.data_dir.glob("runs/*/meta"):
            meta.write_text(json.dumps(json.loads(meta.read_text()) | {"boot": "earlier"}))
        wait_for(lambda: time.time() > cut_at + 3, what="the next scheduled time")
        node.start()
        fleet.wait_ready()

        def runs(state):
            return node.get(f"/api/v1/runs?job=job&state={state}")["items"]

        wait_for(lambda: runs("succeeded"), what="a run after the boot")
        (lost,) = runs("lost")
        blamed = [it["nominal_time"] for it in runs("skipped") if lost["id"] in it["detail"]]
        assert [it for it in blamed if datetime.fromisoformat(it).timestamp() > cut_at] == []
        assert (lost["reason"], lost["duration_ms"]) == ("node_restarted", None)
