"""`croncord cluster recover` on the disk of a stopped node."""

from croncord.__main__ import main
from croncord.daemon import recover
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.node_identity import NodeIdentity


def test_a_node_that_others_reached_needs_no_secret_to_be_recovered(tmp_path, monkeypatch, capsys):
    directory = DataDir(tmp_path)
    directory.keep_identity(NodeIdentity(name="n1", http="0.0.0.0:8470", raft="0.0.0.0:8471"))
    directory.keep_record(
        ClusterRecord(members={"n2": "127.0.0.1:1"}, urls=("http://127.0.0.1:1",))
    )
    monkeypatch.setattr(recover, "voters_of", lambda _path, name: {name})
    assert main(["cluster", "recover", "--data-dir", str(tmp_path)]) == 0
    assert "n1 is already the only voter" in capsys.readouterr().out
