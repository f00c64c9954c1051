"""Kills and timeouts on real nodes whose kernel lacks or refuses the newer system calls."""

import contextlib
import errno

import psutil
import pytest

from croncord.node.process.launcher import PROGRAM
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.system.restricted_machine import LINUX_4, restricted

pytestmark = pytest.mark.cluster

NO_CGROUPS = ["/sys/fs/cgroup"]
MACHINES = {
    "linux-4": {"refuse": LINUX_4},
    "linux-4-no-cgroups": {"refuse": LINUX_4, "hide": NO_CGROUPS},
    "send-refused": {"refuse": {"pidfd_send_signal": errno.EPERM}},
    "no-descriptor-no-cgroups": {"refuse": {"pidfd_open": errno.EMFILE}, "hide": NO_CGROUPS},
}
SHIMS = {"compiled": {}, "python": {"nice": 1}}
"""Job fields that select a shim: the compiled one sets no priority."""

# It outlives TERM, and so does a child in a session of its own: only KILL ends them.
SCRIPT = """trap 'echo got TERM' TERM
(trap '' TERM; exec setsid sleep 600) &
echo "ready under $(readlink /proc/$PPID/exe)"
while true; do wait; done
"""
GRACE_SECONDS = 2
HANG_SECONDS = 60


def processes_of(run_id):
    """Return the living processes of a run, stopped ones included."""
    return [
        process
        for process in psutil.process_iter(["environ"])
        if (process.info["environ"] or {}).get("CRONCORD_RUN_ID") == run_id
    ]


@contextlib.contextmanager
def node_on(directory, **restrictions):
    """Yield a node and a function that starts a run on it; kill what the runs leave."""
    fleet = Fleet(directory, 1)
    (node,) = fleet.nodes
    node.inside = restricted(**restrictions)
    started = []

    def start(name, **fields):
        job = {"name": name, "script": SCRIPT, "kill_grace_seconds": GRACE_SECONDS, **fields}
        node.post("/api/v1/jobs", job)
        started.append(node.post(f"/api/v1/jobs/{name}/run")["id"])
        return started[-1]

    with fleet:
        try:
            yield node, start
        finally:
            for process in (it for run_id in started for it in processes_of(run_id)):
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.kill()


def log_of(node, run_id):
    return node.call("GET", f"/api/v1/runs/{run_id}/log").body.decode()


def wait_ready(node, run_id):
    wait_for(lambda: "ready under" in log_of(node, run_id), HANG_SECONDS, "the script's trap")


def assert_ended_by_term_then_kill(node, run_id, state):
    run = node.fleet.wait_run(run_id, seconds=HANG_SECONDS)
    assert [(it.pid, it.status()) for it in processes_of(run_id)] == []
    assert "got TERM" in log_of(node, run_id)
    assert (run["state"], run["signal"], run["detail"]) == (state, 9, "")
    assert (run["kill"] or {}).get("survivors", []) == []


@pytest.mark.parametrize("machine", MACHINES)
def test_kill_and_timeout_send_term_then_kill_without_pidfds(tmp_path, machine):
    with node_on(tmp_path, **MACHINES[machine]) as (node, start):
        killed, adopted, timed, shimless = (
            [start(f"{purpose}-{shim}", **fields, **more) for shim, fields in SHIMS.items()]
            for purpose, more in (
                ("killed", {}),
                ("adopted", {}),
                ("timed", {"timeout_seconds": 3}),
                ("shimless", {}),
            )
        )
        for run_id in (*killed, *adopted, *timed, *shimless):
            wait_ready(node, run_id)
        # In a control group, it depends on the kernel whether the compiled shim can be used.
        if PROGRAM.exists() and machine.endswith("no-cgroups"):
            assert [PROGRAM.name in log_of(node, it) for it in killed] == [True, False]

        for run_id in killed:
            node.post(f"/api/v1/runs/{run_id}/kill")
        for run_id in killed:
            assert_ended_by_term_then_kill(node, run_id, "killed")

        node.kill()
        for run_id in shimless:  # the next daemon has to signal these processes itself
            processes = processes_of(run_id)
            (shim,) = {it.parent() for it in processes} - set(processes)
            shim.kill()
        node.start()
        node.fleet.wait_ready()
        for run_id in adopted:
            node.post(f"/api/v1/runs/{run_id}/kill")
        for run_id in adopted:
            assert_ended_by_term_then_kill(node, run_id, "killed")
        for run_id in timed:
            assert_ended_by_term_then_kill(node, run_id, "timed_out")
        for run_id in shimless:
            run = node.fleet.wait_run(run_id, seconds=HANG_SECONDS)
            assert (run["state"], run["reason"]) == ("lost", "runner_killed")
            assert processes_of(run_id) == []


def test_timeout_names_the_processes_that_survive(tmp_path):
    refuse = {"pidfd_send_signal": errno.EPERM, "kill": errno.EPERM}
    with node_on(tmp_path, refuse=refuse, hide=NO_CGROUPS) as (node, start):
        run_id = start("immune", script="exec sleep 600", timeout_seconds=1, kill_grace_seconds=0)
        run = node.fleet.wait_run(run_id, seconds=HANG_SECONDS)
        (survivor,) = processes_of(run_id)
        assert run["state"] == "timed_out"
        assert run["detail"] == f"still running after SIGKILL: pid {survivor.pid}"
