"""A node as the first process of a container."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, Fleet, wait_for
from tests.support.system.processes import descendants

CONTAINER = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
CONTAINER += [] if os.geteuid() == 0 else ["--map-root-user"]

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(
        subprocess.run([*CONTAINER, "true"], capture_output=True, check=False).returncode != 0,
        reason="PID namespaces are not available",
    ),
]


def children(pid: int) -> list[int]:
    return [int(it) for it in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def orphans(pid: int) -> list[int]:
    found = descendants("pid", "ppid", "name", of=pid).values()
    return [it["pid"] for it in found if it["ppid"] == pid and it["name"] == "sleep"]


def test_what_scripts_leave_behind_is_gone_when_it_ends(tmp_path):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.inside = CONTAINER
    with fleet:
        (first,) = children(node.process.pid)
        leave = "setsid sleep 600 </dev/null >/dev/null 2>&1 &"
        node.post("/api/v1/jobs", {"name": "leaves", "script": leave})
        for _ in range(2):
            fleet.wait_run(node.post("/api/v1/jobs/leaves/run")["id"], "succeeded")

        def both():
            found = orphans(first)
            return len(found) == 2 and found

        for orphan in wait_for(both, what="the orphans"):
            os.kill(orphan, signal.SIGKILL)
        wait_for(lambda: len(children(first)) == 1, what="them to be gone")
        os.kill(first, signal.SIGTERM)
        assert node.process.wait(HANG_SECONDS) == 0


@pytest.mark.parametrize("init", [[], ["catatonit", "--"]], ids=["alone", "behind an init"])
def test_a_stopped_container_lets_its_run_finish_by_default(tmp_path, init):
    if init and not shutil.which(init[0]):
        pytest.skip("catatonit is not installed")
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.inside = [*CONTAINER, *init]
    script = f"touch {tmp_path}/began; until grep -q 'shutting down' {node.log}; do sleep 0.1; done"
    with fleet:
        node.post("/api/v1/jobs", {"name": "waits", "script": script})
        run_id = node.post("/api/v1/jobs/waits/run")["id"]
        wait_for((tmp_path / "began").exists)
        os.kill(children(node.process.pid)[0], signal.SIGTERM)
        assert node.process.wait(HANG_SECONDS) == 0
        node.inside = []
        node.start()
        assert fleet.wait_run(run_id)["state"] == "succeeded"
