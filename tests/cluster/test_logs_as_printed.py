"""Output never ends a run, and its log is what was printed, on real nodes."""

import os
import random

import pytest

from tests.cluster.test_workers import FleetWithWorker
from tests.support import printed_output as printed
from tests.support.nodes.fleet import wait_for
from tests.support.script_probes import Gate

pytestmark = [pytest.mark.cluster, pytest.mark.no_rerun]

API = "/api/v1"
ON_MEMBER = {"target": {"nodes": ["n2"]}}
WITH_FILLABLE_DISK = """
import os, sys
flag, real = sys.argv[sys.argv.index("--data-dir") + 1] + ".full", os.statvfs

def statvfs(path):
    found = real(path)
    return os.statvfs_result((*found[:3], 9, 9, *found[5:])) if os.path.exists(flag) else found

os.statvfs = statvfs
from croncord.__main__ import main
raise SystemExit(main())
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Four members, so that one is not among a run's replicas."""
    fleet = FleetWithWorker(tmp_path_factory.mktemp("printed"), 4)
    with fleet.running(("-c", WITH_FILLABLE_DISK)):
        for name in ("PASSWORD", "TOKEN", "KEY"):
            fleet["n1"].change("PUT", f"{API}/secrets/{name}", {"value": getattr(printed, name)})
        yield fleet


@pytest.fixture
def fleet(cluster):
    yield cluster
    set_full(cluster)


def set_full(fleet, *names):
    """Let these members, and no others, see a nearly full disk."""
    for node in fleet.nodes:
        flag = node.data_dir.with_suffix(".full")
        flag.touch() if node.name in names else flag.unlink(missing_ok=True)

    def is_reported():
        nodes = fleet["n1"].get(f"{API}/nodes")["items"]
        return {it["name"] for it in nodes if "logs are being dropped" in str(it)} == set(names)

    wait_for(is_reported, what="the members to notice their disks")


def log_of(node, run):
    return node.call("GET", f"{API}/runs/{run}/log").body


@pytest.mark.parametrize("place", [{}, ON_MEMBER], ids=["worker", "member"])
def test_fast_output_with_secrets_is_stored_whole_and_masked(fleet, tmp_path, place):
    secrets = [printed.PASSWORD, printed.TOKEN, printed.KEY]
    data = printed.varied(random.Random(1), 12_000_000, secrets)
    plain = b"0123456\n" * 20_000
    (tmp_path / "data").write_bytes(plain + data.raw)
    gate = Gate(tmp_path / "gate")
    # "rows" ends with the password's first letter, and the next read is a full pipe.
    script = f"printf rows; {gate.wait}; cat {tmp_path}/data; echo the work is done"
    run = fleet.start_run(tmp_path.name, script, secrets=["PASSWORD", "TOKEN", "KEY"], **place)
    wait_for(lambda: log_of(fleet["n1"], run) == b"row", what="the held-back letter")
    gate.open()
    assert fleet.wait_run(run)["state"] == "succeeded"
    expected = b"rows" + plain + data.masked + b"the work is done\n"
    assert all(log_of(node, run) == expected for node in fleet.nodes)
    events = fleet["n3"].call("GET", f"{API}/runs/{run}/log", Accept="text/event-stream").body
    assert b'"stream":"system"' not in events


def test_a_cut_log_has_only_printed_lines_and_its_marker(fleet):
    script = 'for i in $(seq 9000); do echo "payment $i amount $((i*7)) EUR"; done'
    run = fleet.start_run("payments", script, limits={"log_bytes": 100_000})
    fleet.wait_run(run)
    whole = b"".join(b"payment %d amount %d EUR\n" % (it, it * 7) for it in range(1, 9001))
    assert log_of(fleet["n1"], run) == printed.stored_text(whole, 100_000)
    found = fleet["n1"].get(f"{API}/logs/search?q=payment+5000+&run={run}")
    assert (found["items"], found["runs_partly_searched"]) == ([], 1)


def test_an_artifact_over_the_limit_fails_the_run(fleet):
    script = 'seq 999 > "$CRONCORD_FILES/shop.sql"'
    run = fleet.wait_run(fleet.start_run("dump", script, limits={"files_bytes": 1024}))
    assert (run["state"], run["reason"]) == ("failed", "artifact_not_stored")
    assert "limits.files_bytes" in run["error"]


def test_the_logs_of_a_worker_and_a_ping_avoid_a_full_member(fleet):
    full = fleet.member_of_worker()
    set_full(fleet, full.name)
    run = fleet.wait_run(fleet.start_run("short", "echo whole"))
    assert (log_of(full, run["id"]), full.name in run["replicas"]) == (b"whole\n", False)

    full.post(f"{API}/jobs", {"name": "outside", "script": "true"})
    url = full.post(f"{API}/jobs/outside/addresses", {"name": "ping", "purpose": "report"})["url"]
    full.call("POST", "/" + url.split("/", 3)[3], "pinged")
    (ping,) = full.get(f"{API}/runs?job=outside")["items"]
    assert b"pinged" in log_of(full, ping["id"])


def start_in_two_parts(fleet, directory):
    """Start a run that prints a part, waits at the returned gate, and prints the rest."""
    gate, hold = Gate(directory / "gate"), Gate(directory / "hold")
    files = f'cp {directory}/file "$CRONCORD_FILES" 2>/dev/null'
    script = f"echo first; {gate.wait}; seq 50000; touch {directory}/printed; {hold.wait}; {files} || true"
    run = fleet.start_run(directory.name, script)
    wait_for(lambda: log_of(fleet["n1"], run) == b"first\n", what="the first part")
    return fleet["n1"].get(f"{API}/runs/{run}"), gate, hold


WHOLE = b"first\n" + b"".join(b"%d\n" % it for it in range(1, 50_001))


@pytest.mark.parametrize("count", [1, 3], ids=["its-writer", "all-its-replicas"])
def test_a_log_and_its_artifacts_move_when_disks_fill_during_the_run(fleet, tmp_path, count):
    (tmp_path / "file").write_bytes(content := os.urandom(500_000))
    run, gate, hold = start_in_two_parts(fleet, tmp_path)
    set_full(fleet, *run["replicas"][:count])
    gate.open()
    hold.open()
    ended = fleet.wait_run(run["id"])
    assert (ended["state"], ended["log"]["truncated_bytes"]) == ("succeeded", 0)
    for node in fleet.nodes:
        assert log_of(node, run["id"]) == WHOLE
        assert node.call("GET", f"{API}/runs/{run['id']}/files/file").body == content
    set_full(fleet)
    wait_for(
        lambda: (
            set(fleet["n1"].get(f"{API}/runs/{run['id']}")["log"]["copies"]) >= {*run["replicas"]}
        ),
        what="the full members to get their copies",
    )


def test_a_log_waits_in_the_spool_while_every_member_is_full(fleet, tmp_path):
    run, gate, hold = start_in_two_parts(fleet, tmp_path)
    set_full(fleet, "n1", "n2", "n3", "n4")
    refusals = fleet.worker.log.read_text().count("did not accept")
    gate.open()
    wait_for(lambda: fleet.worker.log.read_text().count("did not accept") >= refusals + 3)
    set_full(fleet, "n1", "n2", "n3")
    hold.open()
    assert fleet.wait_run(run["id"])["state"] == "succeeded"
    assert log_of(fleet["n1"], run["id"]) == WHOLE


def test_with_every_member_full_a_gap_names_the_node_and_an_artifact_fails(fleet, tmp_path):
    (tmp_path / "file").write_text("dump")
    run, gate, hold = start_in_two_parts(fleet, tmp_path)
    set_full(fleet, "n1", "n2", "n3", "n4")
    gate.open()
    hold.open()
    ended = fleet.wait_run(run["id"])
    assert (ended["reason"], "no member has room" in ended["error"]) == (
        "artifact_not_stored",
        True,
    )
    marker = (
        f"[{len(WHOLE) - 6} bytes of output are left out here: node {run['replicas'][0]} has no"
    )
    for node in fleet.nodes:
        assert log_of(node, run["id"]).startswith(b"first\n" + marker.encode())


@pytest.mark.parametrize("node", ["n2", "w1"])
def test_recognized_credentials_are_in_no_stored_log(fleet, node):
    target = {"nodes": [node]}
    first = {
        "name": f"dump-{node}",
        "script": 'echo "using $PGPASSWORD"; printf "a:$PGPASSWORD" | base64; echo "::output dsn=app/$PGPASSWORD"',
        "environment": {"PGPASSWORD": "Zq7hunter2Wx"},
    }
    second = {
        "name": f"load-{node}",
        "script": 'echo "got $CRONCORD_OUTPUT_dsn"; printf "$CRONCORD_OUTPUT_dsn" | wc -c',
        "after": [{"job": first["name"]}],
    }
    plain = {"name": f"plain-{node}", "script": "echo amqp:/''/app:hunter3@mq; exit 1"}
    leader = fleet["n1"]
    for job in (first, second, plain):
        leader.post(f"{API}/jobs", job | {"target": target})
    for job in (first, plain):
        leader.post(f"{API}/jobs/{job['name']}/run")

    def log_of(job):
        path = f"{API}/runs?job={job['name']}"
        (run,) = wait_for(lambda: leader.get(path)["items"], what="the run")
        assert "hunter" not in str(fleet.wait_run(run["id"]))
        return leader.call("GET", f"{API}/runs/{run['id']}/log").body

    assert log_of(first) == b"using ***\nYTp***\n::output dsn=app/***\n"
    assert log_of(second) == b"got app/***\n16\n"
    assert log_of(plain) == b"amqp://app:*******@mq\n"
