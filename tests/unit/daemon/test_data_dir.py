import json
import stat
from datetime import UTC, datetime, timedelta

import pytest

from croncord.config.node_identity import NodeIdentity, StoredIdentity
from croncord.daemon.data_dir import ClusterRecord, DataDir, place_of
from croncord.errors import ConfigError
from croncord.node.host.instance import DuplicateMark
from croncord.node.shim import rundir

AT = datetime(2026, 11, 24, tzinfo=UTC)


def test_a_node_makes_its_secret_once_and_keeps_it_private(tmp_path):
    node_dir = DataDir(tmp_path)
    assert node_dir.secret() is None
    secret = node_dir.make_secret()
    assert len(secret) >= 32
    assert DataDir(tmp_path).make_secret() == secret
    assert stat.S_IMODE(node_dir.secret_file.stat().st_mode) == 0o600


def test_the_disk_remembers_the_cluster(tmp_path):
    node_dir = DataDir(tmp_path)
    assert node_dir.record() == ClusterRecord()
    record = ClusterRecord(cluster_id="c", role="voter", members={"n1": "x:1"}, urls=("http://x",))
    node_dir.store_cluster_record(record)
    assert DataDir(tmp_path).record() == record
    (tmp_path / "cluster.json").write_text("{")
    with pytest.raises(ConfigError, match=r"cluster\.json"):
        node_dir.record()


def test_a_removed_node_forgets_the_secret_and_says_so_at_each_start(tmp_path):
    node_dir = DataDir(tmp_path)
    node_dir.check_not_removed()
    node_dir.make_secret()
    node_dir.store_cluster_record(ClusterRecord(cluster_id="c"))
    node_dir.leave(name="n3", at=AT)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["removed.json"]
    with pytest.raises(ConfigError, match="n3 was removed from its cluster") as refusal:
        DataDir(tmp_path).check_not_removed()
    assert "join-token" in refusal.value.hint
    node_dir.leave(name="n3", at=AT)


def test_a_note_of_removal_that_cannot_be_read_keeps_the_node_out_too(tmp_path):
    (tmp_path / "removed.json").write_text("?")
    with pytest.raises(ConfigError, match=r"removed\.json"):
        DataDir(tmp_path).check_not_removed()


def test_the_disk_determines_the_identity_of_the_node(tmp_path):
    assert place_of(tmp_path) == StoredIdentity()
    identity = NodeIdentity(name="n1", http="10.0.0.1:8470", raft="10.0.0.1:8471")
    DataDir(tmp_path).store_identity(identity)
    DataDir(tmp_path).store_cluster_record(ClusterRecord(urls=("http://10.0.0.2:8470",)))
    assert place_of(tmp_path) == StoredIdentity(identity, ("http://10.0.0.2:8470",), "http")
    (tmp_path / "node.json").write_text("{")
    with pytest.raises(ConfigError, match=r"node\.json"):
        place_of(tmp_path)


def with_autonomous_job(directory):
    (directory / "autonomous.journal").write_text("jobs")
    for name, is_local in (("own.1", True), ("assigned.1", False)):
        (directory / "runs" / name).mkdir(parents=True)
        (directory / "runs" / name / rundir.ORDER).write_text(json.dumps({"is_local": is_local}))
    (directory / "runs" / "ended" / "older.1").mkdir(parents=True)
    return DataDir(directory)


def test_a_removed_node_keeps_its_autonomous_runs_through_two_joins(tmp_path):
    node_dir = with_autonomous_job(tmp_path)
    node_dir.leave(name="w1", at=AT)
    replaced = node_dir.move_aside(AT)
    node_dir.move_aside(AT + timedelta(seconds=1))
    assert (tmp_path / "autonomous.journal").read_text() == "jobs"
    assert {it.name for it in tmp_path.glob("runs/**/*.1")} == {"own.1", "older.1"}
    assert [it.name for it in replaced.glob("runs/*")] == ["assigned.1"]
    assert DuplicateMark(tmp_path).is_set, "nothing starts until a cluster has accepted the node"


def test_a_refused_copy_of_a_node_joins_without_its_journal(tmp_path):
    node_dir = with_autonomous_job(tmp_path)
    DuplicateMark(tmp_path).update(is_refused=True)
    node_dir.move_aside(AT)
    assert not [*tmp_path.glob("autonomous.*")]
