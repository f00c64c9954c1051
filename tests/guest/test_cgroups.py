"""Limits, kills and restarts with the kernel's cgroup v2 and the installed unit."""

import pytest

from tests.guest.node import MIB, WORK, after, allocate, ending

pytestmark = pytest.mark.slow

LIMITED = {"memory_bytes": 64 * MIB}


def test_plain_run_has_a_cgroup_and_no_error(node):
    run = node.run("plain", "cat /proc/self/cgroup; readlink /proc/$PPID/exe; exit 3")
    assert (run["exit_code"], run["detail"]) == (3, "")
    cgroup, shim = run["excerpt"].splitlines()
    assert cgroup.endswith(f"/{run['id']}.1")
    assert "/compiled/zygote-" in shim


def test_doctor_names_the_limits(node):
    checks = node.doctor()
    assert checks["limits"] == "guest: the kernel enforces memory, process and CPU limits"
    assert "systemd unit" not in checks


@pytest.mark.parametrize(
    ("reason", "script", "limits"),
    [
        ("limit_memory", allocate(200), LIMITED),
        ("limit_processes", "for n in $(seq 30); do sleep 9999 & done; wait", {"processes": 9}),
    ],
    ids=["memory", "processes"],
)
def test_kernel_enforces_limit(node, reason, script, limits):
    run = node.run(reason, script, limits=limits)
    assert ending(run) == ("failed", reason)
    assert "tried to exceed" in run["detail"]


def test_reload_and_kill_during_a_run(guest, node):
    run = node.start("hidden", "(env -i setsid sleep 7777 &); touch detached; sleep 9999")
    daemon = node.pid()
    guest(f"{after('detached')}; systemctl reload croncord")
    node.call(f"runs/{run}/kill", {})
    assert node.result(run)["state"] == "killed"
    guest("pgrep --full 'sleep 777[7]'", status=1)
    assert node.pid() == daemon


@pytest.mark.parametrize("how", ["restart", "crash"])
def test_runs_keep_their_limits_across_a_restart(guest, node, how):
    slow = node.start(f"slow-{how}", after(how), limits={"cpu_percent": 20})
    # Each half is within the limit.
    large = node.start(
        f"large-{how}", f"{allocate(40)} & {after(how)}; {allocate(40)}", limits=LIMITED
    )
    left = node.run(f"left-{how}", f"({after(how)}; echo late; touch {how}.done) &")
    assert left["state"] == "succeeded"
    daemon = node.pid()

    if how == "crash":
        guest(f"kill -9 {daemon}; while systemctl is-active croncord; do sleep 1; done")
    guest(f"systemctl {'start' if how == 'crash' else 'restart'} croncord")
    guest.wait_for_node()

    assert node.pid() != daemon
    assert node.run(f"next-{how}", "true")["detail"] == ""
    assert node.cgroup_value(f"slow-{how}", "cpu.max") == "20000 100000"
    guest(f"touch {WORK}/{how}")
    assert ending(node.result(slow)) == ("succeeded", None)
    assert ending(node.result(large)) == ("failed", "limit_memory")
    guest(f"while pgrep --full '{left['id']}.[1]'; do sleep 1; done; test -e {WORK}/{how}.done")


def test_script_has_the_oom_score_of_a_cron_job(guest, node):
    of_cron = guest("cat /proc/$(pgrep --oldest --exact cron)/oom_score_adj").stdout.strip()
    assert node.run("score", "cat /proc/self/oom_score_adj")["excerpt"] == of_cron


def test_scripts_die_before_the_daemon(guest, node):
    daemon = node.pid()
    guest("systemctl set-property --runtime croncord MemoryMax=300M")
    bystander = node.start("bystander", after("pressure"))
    run = node.run("eight", f"for n in $(seq 8); do {allocate(40)} & done; wait")
    guest(f"touch {WORK}/pressure")
    assert node.pid() == daemon
    assert ending(run) == ("failed", "limit_memory")
    assert run["error"] == "the node ran out of memory"
    assert ending(node.result(bystander)) == ("succeeded", None)
    assert node.call("nodes/guest")["memory"]["total_bytes"] == 300 * MIB
    guest("systemctl set-property --runtime croncord MemoryMax=infinity")


def test_su_does_not_escape_the_memory_limit(guest, node):
    guest("useradd app")
    node.run_as_root()
    run = node.run("su", f"su app -c 'cat /proc/self/cgroup; {allocate(200)}'", limits=LIMITED)
    assert "/user.slice/" in run["excerpt"]
    assert ending(run) == ("failed", "limit_memory")
