"""The node's own memory limit, and the results that the host has caused."""

import pytest

from croncord.node.process.node_memory import NodeMemory
from croncord.node.process.orphaned_attempt import plain_result
from croncord.node.process.outside_causes import with_oom_kill, with_shutdown, with_unseen_reboot

ORDINARY = {"terminated_for": "", "is_host_stopping": False, "has_rebooted": False}


def result(**fields):
    return plain_result("exited", "", 0) | {"exit_code": 0} | fields


def cgroup(directory, **files):
    directory.mkdir(exist_ok=True)
    for name, text in ({"stat": "anon 0"} | files).items():
        (directory / f"memory.{name}").write_text(f"{text}\n")
    return NodeMemory(directory)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"max": 300, "stat": "anon 90\nshmem 10\nfile 200"}, (200, 300)),
        ({"limit_in_bytes": 300, "stat": "shmem 5\ntotal_rss 90\ntotal_shmem 10"}, (200, 300)),
        ({"max": 900}, (500, 900)),
        ({"max": "max"}, (500, 1000)),
        ({"limit_in_bytes": 2**63}, (500, 1000)),
    ],
)
def test_node_reports_the_limit_of_a_cgroup_above_it(tmp_path, files, expected):
    cgroup(tmp_path, **files)
    assert cgroup(tmp_path / "node", max="max").within(500, 1000) == expected


@pytest.mark.parametrize(
    ("fields", "facts", "outcome"),
    [
        ({"sigterm_from": 1}, {}, "node_stopped"),
        ({"sigterm_from": 77}, {}, "exited"),
        ({}, {"has_rebooted": True}, "exited"),
        ({"outcome": "timed_out", "sigterm_from": 1}, {}, "timed_out"),
        ({"outcome": "lost"}, {"terminated_for": "a shutdown"}, "node_stopped"),
        ({"exit_code": 143}, {"is_host_stopping": True}, "node_stopped"),
        ({"outcome": "lost", "sigterm_from": 1}, {"has_rebooted": True}, "node_stopped"),
        ({"outcome": "lost", "sigterm_from": 77}, {"has_rebooted": True}, "lost"),
        ({"exit_code": 143}, {}, "exited"),
        ({}, {"is_host_stopping": True}, "exited"),
    ],
)
def test_only_a_shutdown_makes_a_run_node_stopped(fields, facts, outcome):
    assert with_shutdown(result(**fields), **ORDINARY | facts)["outcome"] == outcome


def test_success_during_a_shutdown_has_a_warning():
    ended = with_shutdown(result(), **ORDINARY | {"is_host_stopping": True})
    assert "shutting down" in ended["warning"]


def test_result_of_an_older_shim_is_in_doubt_after_a_reboot():
    assert "may have terminated" in with_unseen_reboot(result(), {"group": None})["warning"]
    assert with_unseen_reboot(result(), {"group": None, "oom_kills": 0}) == result()


def test_oom_kill_on_a_node_without_cgroups_for_its_runs(tmp_path):
    memory, killed = cgroup(tmp_path, events="oom_kill 3"), result(exit_code=137)
    assert with_oom_kill(killed, {"oom_kills": 2}, memory)["outcome"] == "limit_memory"
    assert "may belong to this run" in with_oom_kill(result(), {"oom_kills": 2}, memory)["warning"]
    for order in ({"oom_kills": 3}, {}, {"oom_kills": 2, "group": {"memory": "/run"}}):
        assert with_oom_kill(killed, order, memory) == killed


def test_lost_run_names_memory_where_the_kernel_kills_whole_nodes(tmp_path):
    memory = cgroup(tmp_path, **{"oom.group": 1})
    assert "out of memory" in with_oom_kill(result(outcome="runner_killed"), {}, memory)["detail"]
