"""`croncord cluster recover` on the disk of a stopped node."""

import os

import pytest

from croncord.__main__ import main
from croncord.config.node_identity import NodeIdentity
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.recovery import recover
from croncord.daemon.setup.ownership import acting_as
from tests.support.backend.services import fast_directory
from tests.support.system.system_service import SERVICE_USER, install_service, needs_root, owners


def test_a_node_that_others_reached_needs_no_secret_to_be_recovered(tmp_path, monkeypatch, capsys):
    directory = DataDir(tmp_path)
    directory.store_identity(NodeIdentity(name="n1", http="0.0.0.0:8470", raft="0.0.0.0:8471"))
    directory.store_cluster_record(
        ClusterRecord(members={"n2": "127.0.0.1:1"}, urls=("http://127.0.0.1:1",))
    )
    monkeypatch.setattr(recover, "voters_of", lambda _path, name: {name})
    assert main(["cluster", "recover", "--data-dir", str(tmp_path)]) == 0
    assert "n1 is already the only voter" in capsys.readouterr().out


@needs_root
@pytest.mark.parametrize("user", ["nobody", "root"])
def test_root_recovers_as_the_user_of_the_service(monkeypatch, user):
    with fast_directory() as here:
        data_dir = install_service(here, monkeypatch, user)
        with acting_as(SERVICE_USER):
            DataDir(data_dir).store_identity(NodeIdentity(name="n1"))
        writers = []
        monkeypatch.setattr(recover, "voters_of", lambda _path, name: {name, "n2", "n3"})
        monkeypatch.setattr(recover, "last_entry", lambda _path: (7, 1))
        monkeypatch.setattr(recover, "stand_alone", lambda *_: writers.append(os.geteuid()))
        assert main(["cluster", "recover", "--data-dir", str(data_dir), "--yes"]) == 0
        assert DataDir(data_dir).record().lost == ("n2", "n3")
        assert writers == [0 if user == "root" else SERVICE_USER.pw_uid]
        assert owners(data_dir) == {SERVICE_USER.pw_uid, *writers}
