"""A node starts its Python zygote when it becomes a target of a job that needs one."""

import psutil
import pytest

from tests.support.nodes.fleet import wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.prerequisites import needs_compiled_shim

pytestmark = [pytest.mark.cluster, needs_compiled_shim]


def has_python_zygote(node) -> bool:
    def is_zygote(child):
        try:
            return "shim.zygote" in "".join(child.cmdline())
        except psutil.NoSuchProcess:
            return False

    return any(map(is_zygote, psutil.Process(node.process.pid).children()))


def test_zygote_starts_on_the_jobs_target_before_any_run(tmp_path):
    with GrowingFleet(tmp_path) as fleet:
        (member,), worker = fleet.nodes, fleet.machine("w1", "--role", "worker")
        fleet.give(worker, fleet.make_token(role="worker")["token"])
        worker.start()
        wait_for(lambda: worker.name in fleet.roles(), what="the worker")
        for node in (worker, member):
            job = {"script": "true", "target": {"nodes": [node.name]}}
            member.post("/api/v1/jobs", job | {"name": f"plain-{node.name}"})
            run = member.post(f"/api/v1/jobs/plain-{node.name}/run", {})
            assert fleet.wait_run(run["id"])["state"] == "succeeded"
            assert not has_python_zygote(node)
            member.post("/api/v1/jobs", job | {"name": f"nice-{node.name}", "nice": 1})
            wait_for(lambda it=node: has_python_zygote(it), what="the zygote")
        worker.stop()
        worker.start()
        wait_for(lambda: has_python_zygote(worker), what="the zygote after a restart")
