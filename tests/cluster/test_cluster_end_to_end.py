"""The whole path over real processes: create, watch, read elsewhere, kill, delete; then pull plugs."""

import hashlib
import random
import time
from datetime import UTC, datetime

import psutil
import pytest

from tests.support.nodes.fleet import TOKEN, run_cli, wait_for
from tests.support.script_probes import EverySecond, Gate

pytestmark = [pytest.mark.cluster, pytest.mark.smoke]


def create(node, name, script, **fields):
    return node.post("/api/v1/jobs", {"name": name, "script": script, **fields})


def run_now(node, name, **fields):
    return node.post(f"/api/v1/jobs/{name}/run", fields)


def processes_of(run_id):
    """Pids whose environment names the run."""
    found = []
    for process in psutil.process_iter():
        try:
            if process.environ().get("CRONCORD_RUN_ID") == run_id:
                found.append(process.pid)
        except (psutil.AccessDenied, psutil.NoSuchProcess, psutil.ZombieProcess):
            continue
    return found


def test_a_job_made_on_one_node_runs_on_a_follower_and_is_read_through_any_node(fleet):
    leader = fleet.leader()
    create(fleet["n1"], "hello", "echo out; echo err >&2\n", schedule="@manual")
    run = run_now(fleet["n2"], "hello")
    run = fleet.wait_run(run["id"], node=fleet["n3"])
    assert (run["state"], run["exit_code"]) == ("succeeded", 0)
    assert run["node"] != leader.name
    for node in fleet.nodes:
        log = node.call("GET", f"/api/v1/runs/{run['id']}/log")
        assert sorted(log.body.splitlines()) == [b"err", b"out"]
        assert log.headers["Croncord-Node"] == node.name
    only = fleet["n1"].call("GET", f"/api/v1/runs/{run['id']}/log?stream=stderr")
    assert only.body == b"err\n"


def test_a_job_runs_on_its_second_and_the_history_has_one_record_per_scheduled_time(fleet):
    create(fleet["n1"], "often", "echo $CRONCORD_NOMINAL_TIME\n", schedule="*/2 * * * * *")

    def three_done():
        items = fleet["n2"].get("/api/v1/runs?job=often&state=succeeded")["items"]
        return items if len(items) >= 3 else None

    runs = wait_for(three_done, what="three runs")
    fleet["n1"].change("DELETE", "/api/v1/jobs/often")
    nominal = [run["nominal_time"] for run in runs]
    assert len(set(nominal)) == len(nominal)
    assert nominal == sorted(nominal, reverse=True)
    assert all(run["lateness_ms"] >= 0 for run in runs)


def test_output_is_live_on_every_node_while_the_script_runs(fleet):
    create(fleet["n1"], "slow", "echo first; echo second >&2; sleep 3600\n", schedule="@manual")
    run = run_now(fleet["n1"], "slow")
    log = f"/api/v1/runs/{run['id']}/log"
    for node in fleet.nodes:
        wait_for(
            lambda node=node: sorted(node.call("GET", log).body.split()) == [b"first", b"second"],
            what=f"live output on {node.name}",
        )
    fleet["n3"].post(f"/api/v1/runs/{run['id']}/kill", {"grace_seconds": 1})
    assert fleet.wait_run(run["id"])["state"] == "killed"


STUBBORN = """trap '' TERM
sleep 600 &
setsid sleep 600 &
(setsid bash -c 'trap "" TERM; exec -a hidden sleep 600' &)
echo ready
while true; do sleep 1; done
"""


def test_kill_from_any_node_ends_the_whole_tree_and_says_so(fleet):
    create(fleet["n1"], "stubborn", STUBBORN, schedule="@manual")
    run = run_now(fleet["n1"], "stubborn")
    running = fleet.wait_run(run["id"], "running")
    log = f"/api/v1/runs/{run['id']}/log"
    wait_for(lambda: fleet["n1"].call("GET", log).body == b"ready\n", what="the script to run")
    wait_for(lambda: len(processes_of(run["id"])) >= 4, what="the tree to be up")
    other = next(node for node in fleet.nodes if node.name != running["node"])
    answer = other.call("POST", f"/api/v1/runs/{run['id']}/kill", {"grace_seconds": 1})
    assert answer.status == 202
    assert answer.json()["kill"]["requested_at"]
    ended = fleet.wait_run(run["id"])
    assert ended["state"] == "killed"
    assert ended["reason"] == "requested"
    assert ended["kill"]["signalled_at"]
    assert ended["kill"]["confirmed_at"]
    assert ended["kill"]["survivors"] == []
    assert processes_of(run["id"]) == []


def test_a_timeout_ends_the_run_as_timed_out(fleet):
    create(
        fleet["n1"],
        "long",
        "sleep 3600\n",
        schedule="@manual",
        timeout_seconds=1,
        kill_grace_seconds=1,
    )
    run = run_now(fleet["n1"], "long")
    ended = fleet.wait_run(run["id"])
    assert (ended["state"], ended["reason"]) == ("timed_out", "timeout")


def test_binary_output_comes_back_byte_for_byte_through_any_node(fleet):
    data = random.Random(1).randbytes(50_000) + b"\xff\xfe\x00\r\n\x80"
    path = fleet.directory / "binary"
    path.write_bytes(data)
    create(fleet["n1"], "binary", f"cat {path}\n", schedule="@manual")
    run = fleet.wait_run(run_now(fleet["n1"], "binary")["id"])
    assert run["log"]["bytes"] == len(data)
    assert run["log"]["sha256"] == hashlib.sha256(data).hexdigest()
    for node in fleet.nodes:
        assert node.call("GET", f"/api/v1/runs/{run['id']}/log").body == data


def test_a_large_python_script_with_crlf_line_ends_runs(fleet):
    filler = "# padding padding padding padding padding\r\n" * 7000
    script = (
        f"#!/usr/bin/env python3\r\nimport sys\r\n{filler}print('ran', sys.version_info[0])\r\n"
    )
    assert len(script) > 300_000
    create(fleet["n1"], "big", "placeholder\n", schedule="@manual")
    fleet["n2"].change("PUT", "/api/v1/jobs/big/script", script.encode(), expect=(200, 204))
    run = fleet.wait_run(run_now(fleet["n1"], "big")["id"])
    log = fleet["n3"].call("GET", f"/api/v1/runs/{run['id']}/log").body
    assert (run["state"], log) == ("succeeded", b"ran 3\n")


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"schedule": "61 * * * *"}, "schedule"),
        ({"schedule": "0 0 30 2 *"}, "schedule"),
        ({"timezone": "Europe/Nowhere"}, "timezone"),
        ({"name": "a/b"}, "name"),
        ({"name": "x" * 129}, "name"),
        ({"script": "x" * (1024 * 1024 + 1)}, "script"),
        ({"timeout_seconds": -1}, "timeout_seconds"),
        ({"color": "red"}, "color"),
    ],
)
def test_a_wrong_field_is_named_and_nothing_is_created(fleet, change, field):
    body = {"name": "wrong", "script": "true\n", "schedule": "@manual", **change}
    answer = fleet["n2"].call("POST", "/api/v1/jobs", body)
    assert answer.status == 422
    assert answer.headers["Content-Type"].startswith("application/problem+json")
    assert [error["field"] for error in answer.json()["errors"]] == [field]
    assert fleet["n1"].call("GET", "/api/v1/jobs/wrong").status == 404


def test_leadership_is_handed_over_whichever_node_is_asked(fleet):
    before, asked, _ = fleet.leader_first()
    answer = asked.post("/api/v1/cluster/transfer-leader")
    assert answer["leader"] != before.name
    assert fleet.leader() is not before
    fleet.wait_ready()


def test_the_output_is_still_readable_after_kill_9_of_the_node_that_ran_it(reused_fleet):
    fleet = reused_fleet
    create(fleet["n1"], "kept", "seq 1000\n", schedule="@manual")
    run = fleet.wait_run(run_now(fleet["n1"], "kept")["id"])
    others = [node for node in fleet.nodes if node.name != run["node"]]
    wait_for(
        lambda: len(others[0].get(f"/api/v1/runs/{run['id']}")["log"]["copies"]) == 3,
        what="three copies",
    )
    fleet[run["node"]].kill()
    for node in others:
        wait_for(
            lambda node=node: (
                node.call("GET", f"/api/v1/runs/{run['id']}/log").body.count(b"\n") == 1000
            ),
            what=f"the output through {node.name}",
        )


def test_after_kill_9_of_the_leader_scheduled_runs_continue_and_none_runs_twice(reused_fleet):
    fleet = reused_fleet
    ticks = EverySecond(fleet, misfire={"policy": "run_all"})
    ticks.wait_runs(3)
    leader = fleet.leader()
    leader.kill()
    ticks.wait_runs(3, after=datetime.now(UTC))
    assert fleet.leader() is not leader
    leader.start()  # had it become leader only just before, it may have a run to report
    fleet.wait_ready()
    ticks.assert_ran_once_each_second()


def wait_begun(node, run):
    log = f"/api/v1/runs/{run['id']}/log"
    wait_for(lambda: node.call("GET", log).body == b"begun\n", what="the script to run")


def test_a_restarted_node_adopts_its_running_script_and_reports_the_true_end(reused_fleet):
    fleet = reused_fleet
    gate = Gate(fleet.directory / "adopted")
    create(
        fleet["n1"], "adopted", f"echo begun; {gate.wait}; echo done; exit 7\n", schedule="@manual"
    )
    run = fleet.wait_run(run_now(fleet["n1"], "adopted")["id"], "running")
    node = fleet[run["node"]]
    wait_begun(node, run)
    node.kill()
    node.start()
    fleet.wait_ready()
    gate.open()
    ended = fleet.wait_run(run["id"])
    assert (ended["state"], ended["exit_code"], ended["attempt"]) == ("failed", 7, 1)
    assert fleet["n1"].call("GET", f"/api/v1/runs/{run['id']}/log").body == b"begun\ndone\n"


def test_everything_acknowledged_survives_kill_9_of_all_nodes_at_once(reused_fleet):
    fleet = reused_fleet
    for index in range(20):
        create(fleet.nodes[index % 3], f"job-{index}", "true\n", schedule="@daily")
    for node in fleet.nodes:
        node.kill()
    for node in fleet.nodes:
        node.start()
    fleet.wait_ready()
    assert fleet["n2"].get("/api/v1/jobs")["total"] == 20


def test_with_no_quorum_reads_are_answered_as_stale_and_changes_refused(reused_fleet):
    fleet = reused_fleet
    had_quorum_at = time.monotonic()
    create(fleet["n1"], "seen", "true\n", schedule="@daily")
    last, *gone = fleet.leader_first()
    wait_for(lambda: last.get("/api/v1/jobs")["total"] == 1, what="the copy")
    for node in gone:
        node.kill()
    wait_for(
        lambda: last.call("GET", "/readyz").status == 503, what="the node to notice it is alone"
    )
    answer = last.call("GET", "/api/v1/jobs")
    assert answer.status == 200
    assert answer.json()["total"] == 1
    # Its time as the leader is not stale. The header is rounded to 0.1 s.
    assert 0 < float(answer.headers["Croncord-Stale"]) <= time.monotonic() - had_quorum_at + 0.1
    refused = last.call("POST", "/api/v1/jobs", {"name": "x", "script": "true\n"})
    assert refused.status == 503
    assert refused.headers["Retry-After"]
    gone[0].start()
    wait_for(last.is_ready, what="a quorum")
    last.post("/api/v1/jobs", {"name": "y", "script": "true\n"}, expect=(201,))


def test_cluster_pause_names_the_runs_that_still_start(reused_fleet):
    node = reused_fleet["n1"]
    create(node, "by-hand", "true\n")
    try:
        printed = run_cli("--url", node.url, "--token", TOKEN, "cluster", "pause").stdout
        assert "Manual runs, webhook triggers and backfills still start" in printed
        assert reused_fleet.wait_run(run_now(node, "by-hand")["id"])["state"] == "succeeded"
    finally:
        node.post("/api/v1/cluster/resume")


def test_a_node_that_is_asked_to_stop_hands_over_and_leaves_its_script_running(reused_fleet):
    fleet = reused_fleet
    gate = Gate(fleet.directory / "calm")
    create(fleet["n1"], "calm", f"echo begun; {gate.wait}; echo end\n", schedule="@manual")
    run = fleet.wait_run(run_now(fleet["n1"], "calm")["id"], "running")
    node = fleet[run["node"]]
    wait_begun(node, run)
    assert node.stop() == 0
    assert processes_of(run["id"])
    node.start()
    fleet.wait_ready()
    gate.open()
    assert fleet.wait_run(run["id"])["state"] == "succeeded"
