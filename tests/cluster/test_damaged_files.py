"""Each file of a used data directory is deleted, emptied and truncated in turn."""

import re
import shutil

import pytest

from tests.support.nodes.damage import (
    DAMAGE,
    QUICK,
    UserNode,
    commands_in,
    fill,
    refusal_of,
    run_command,
    run_job,
    start_ready,
    wait_for_backup,
)
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.node_files import file_contents
from tests.support.nodes.tuned_nodes import tuned

pytestmark = [pytest.mark.cluster, pytest.mark.full]

ALONE = QUICK | {
    "raft.replica.EngineSettings": {
        "election_min_seconds": 0.1,
        "election_max_seconds": 0.2,
        "heartbeat_seconds": 0.02,
        "entries_kept": 1,
    }
}
JOURNAL = {"raft/journal/data.mdb", "raft/journal/tail"}


@pytest.fixture
def fleet(tmp_path):
    fleet = Fleet(tmp_path, 0)
    yield fleet
    fleet.close()


def saved(node):
    return node.data_dir.with_suffix(".saved")


def each_damage(node, pattern="", *, resets=True):
    """Yield the name of each damaged file and the kind of damage, while the node is stopped."""
    assert node.stop() == 0
    shutil.copytree(node.data_dir, saved(node))
    for path, content in sorted(file_contents(saved(node))):
        name = str(path.relative_to(saved(node)))
        if not re.match(pattern, name):
            continue
        for kind in DAMAGE if content else ["deleted"]:
            print(name, kind)  # noqa: T201 - names the case that fails
            if resets:
                shutil.rmtree(node.data_dir)
                shutil.copytree(saved(node), node.data_dir)
            DAMAGE[kind](node.data_dir / name)
            yield name, kind
            assert node.stop() == 0
            assert "Traceback" not in node.log.read_text()


def harmless_refusal(node) -> str:
    """Like `refusal_of`, and check that a refused start has changed no file."""

    def contents():
        found = dict(file_contents(node.data_dir))
        found.pop(node.data_dir / "last-failure.json", None)
        return found

    before = contents()
    if message := refusal_of(node):
        assert not {path for path, _ in contents().items() ^ before.items()}
    return message


def damage_single_node(node, pattern) -> set[str]:
    """Return the files without which the node refused to start."""
    start_ready(node)
    fill(node)
    log_path = f"/api/v1/runs/{run_job(node)}/log"
    log = node.call("GET", log_path).body
    wait_for_backup(node, jobs=1, nodes=1)
    wait_for(lambda: not any((node.data_dir / "runs").glob("*.1")), what="the run's cleanup")
    if node.ca:
        node.ca = shutil.copy(node.ca, node.fleet.directory)  # clients keep their copy
    essential = set()
    for name, _kind in each_damage(node, pattern):
        message = harmless_refusal(node)
        if message:
            essential.add(name)
            if re.search("your cop(y|ies)", message):
                shutil.copy(saved(node) / name, node.data_dir / name)
            else:
                run_command(commands_in(message)[0])
            assert not refusal_of(node)
        wait_for(node.is_ready, what="the node")
        run_job(node)
        if name.endswith("data.mdb") and name not in JOURNAL:
            wait_for(lambda: "corrupted" in node.log.read_text(), what="a report of the loss")
        elif not any(node.data_dir.glob("replaced-*")):
            assert node.call("GET", log_path).body == log
    return essential


def test_single_node_starts_intact_or_stops_with_advice_that_works(fleet):
    node = UserNode(fleet, "n1")
    node.PROGRAM = tuned(ALONE)
    essential = damage_single_node(node, "")
    assert essential == {*JOURNAL, "cluster.secret", "cluster.json", "node.json"}

    (node.data_dir / "cluster.secret").write_text("another and shorter secret\n")
    start_ready(node)
    wait_for(lambda: "put the original back" in node.log.read_text(), what="the error")


def test_single_node_with_a_snapshot_and_automatic_tls(fleet):
    node = UserNode(fleet, "n1")
    node.PROGRAM = tuned(ALONE | {"raft.applier.SNAPSHOT_ENTRIES": 5})
    node.set_up("cluster", "init")
    essential = damage_single_node(node, r"raft/|tls/|.*\.(pem|secret)")
    assert essential == {*JOURNAL, "raft/snapshot", "cluster.secret", "tls/ca.encrypted"}

    node.ca = node.data_dir / "cluster-ca.pem"
    (node.data_dir / "tls/ca.encrypted").unlink()
    run_command(*commands_in(refusal_of(node), "restore"))
    start_ready(node)
    assert node.ca.read_text() == (saved(node) / "cluster-ca.pem").read_text()
    assert node.stop() == 0

    (node.data_dir / "cluster.secret").unlink()  # and there is no copy
    run_command(*commands_in(refusal_of(node), "urandom"))
    run_command(*commands_in(refusal_of(node), "rm -rf"))
    start_ready(node)
    node.change("PUT", "/api/v1/secrets/PASSWORD", {"value": "hunter22"})
    run_job(node)


def first_member(fleet):
    member = UserNode(fleet, "n1")
    member.set_up("cluster", "init")
    start_ready(member)
    fill(member)
    return member


def add_job_for(member, name):
    job = {"script": 'test "$PASSWORD" = hunter22\n', "secrets": ["PASSWORD"]}
    member.post("/api/v1/jobs", {"name": name, "target": {"nodes": [name]}, **job})


def test_worker_starts_intact_or_stops_with_advice_that_works(fleet):
    member, worker = first_member(fleet), UserNode(fleet, "w1")
    worker.join(member, "croncord cluster join-token --role worker")
    assert not refusal_of(worker)
    add_job_for(member, "w1")
    run_job(member, "w1")
    essential = set()
    for name, _kind in each_damage(worker, "(?!runs/)", resets=False):
        worker.config.write_text(re.sub(r"(?m)^name = .*", "", worker.config.read_text()))
        message = harmless_refusal(worker)
        if message:
            essential.add(name)
        for command in commands_in(message, "rm "):
            run_command(command)
            message = refusal_of(worker)
        if message:
            if "Copy DATA_DIR/ca.pem from a member" in message:
                shutil.copy(member.data_dir / "ca.pem", worker.data_dir / name)
            else:
                worker.join(member, *commands_in(message, "join-token"), "--replace-data")
            assert not refusal_of(worker)
        run_job(member, "w1")
    assert essential == {"cluster.json", "node.json", "worker.key", "cluster-ca.pem"}


def test_member_of_a_healthy_cluster_heals_or_stops_with_advice_that_works(fleet):
    first = first_member(fleet)
    for name in ("n2", "n3"):
        node = UserNode(fleet, name)
        node.join(first)
        start_ready(node)
    add_job_for(first, "n3")
    run_job(first, "n3")
    refused = set()
    for name, kind in each_damage(node, r"raft/journal/data|cluster\.json", resets=False):
        if message := harmless_refusal(node):
            refused.add((name, kind))
            run_command(commands_in(message)[0])
            assert not refusal_of(node)
        wait_for(node.is_ready, what="the member")
        run_job(node, "n3")
    assert refused == {
        ("cluster.json", "emptied"),
        ("cluster.json", "truncated"),
        ("raft/journal/data.mdb", "truncated"),
    }
