"""`croncord cluster recover` on the disk of a stopped node."""

import os
import re

import pytest

from croncord.__main__ import main
from croncord.config.node_identity import NodeIdentity
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.recovery import own_backup, recover
from croncord.daemon.recovery.unpack import check_backup
from croncord.daemon.setup.ownership import acting_as
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Target
from croncord.raft.installing import install
from tests.support.backend.services import fast_directory
from tests.support.builders import Cluster
from tests.support.state.restores import join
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


@pytest.mark.heavy
def test_recover_changes_nothing_until_it_has_a_backup(tmp_path, monkeypatch, capsys):
    cluster, recovered = Cluster("n1"), []
    job = cluster.add_job()
    install(tmp_path, cluster.state, name="n1", address="127.0.0.1:1", index=5, term=1)
    DataDir(tmp_path).store_identity(NodeIdentity(name="n1"))
    monkeypatch.setenv("CRONCORD_DATA_DIR", str(tmp_path))
    monkeypatch.setattr(recover, "voters_of", lambda _path, name: {name, "n2", "n3"})
    monkeypatch.setattr(recover, "stand_alone", lambda *_: recovered.append(True))
    (tmp_path / "backups").touch()
    assert main(["cluster", "recover", "--yes"]) != 0
    assert "CRONCORD_BACKUP_DIR" in capsys.readouterr().err
    assert not recovered

    monkeypatch.setenv("CRONCORD_BACKUP_DIR", str(tmp_path / "other"))
    assert main(["cluster", "recover", "--yes"]) == 0
    (file,) = tmp_path.glob("other/*_before-recover.backup")
    state, reader = check_backup(file, lambda *_: None)
    assert (list(state.jobs), reader.header.local, recovered) == ([job.id], True, [True])


@pytest.mark.parametrize("voters", [("n1", "n2"), ("n1", "n2", "n3")])
def test_recover_ends_with_a_command_for_each_other_member(tmp_path, monkeypatch, capsys, voters):
    cluster = Cluster(*voters)
    join(cluster, "n2", level=LEVEL)
    join(cluster, "o1", role="observer")
    join(cluster, "w1", role="worker")
    cluster.add_job(autonomous=True, target=Target(nodes=("n2",)))
    DataDir(tmp_path).store_identity(NodeIdentity(name="n1"))
    monkeypatch.setenv("CRONCORD_BACKUPS", "false")
    monkeypatch.setattr(recover, "voters_of", lambda *_: voters)
    monkeypatch.setattr(recover, "last_entry", lambda _path: (7, 1))
    monkeypatch.setattr(recover, "last_state", lambda _path: cluster.state)
    monkeypatch.setattr(recover, "stand_alone", lambda *_: None)
    assert main(["cluster", "recover", "--data-dir", str(tmp_path), "--yes"]) == 0
    warning, steps = capsys.readouterr().out.split("Next steps:")
    assert re.findall(r"croncord cluster join-token --name (.*)", steps) == [*voters[1:], "o1"]
    assert "If n2 is running, it keeps starting 1 autonomous job." in warning
    assert ("second cluster" in warning) == (len(voters) == 3)


@needs_root
@pytest.mark.parametrize("user", ["nobody", "root"])
def test_root_recovers_as_the_user_that_has_used_the_directory(monkeypatch, user):
    with fast_directory() as here:
        data_dir = install_service(here, monkeypatch, user)
        with acting_as(SERVICE_USER):
            DataDir(data_dir).store_identity(NodeIdentity(name="n1"))
        writers = []
        monkeypatch.setattr(recover, "voters_of", lambda _path, name: {name, "n2", "n3"})
        for module in (recover, own_backup):
            monkeypatch.setattr(module, "last_entry", lambda _path: (7, 1))
        monkeypatch.setattr(recover, "last_state", lambda _path: Cluster("n1").state)
        monkeypatch.setattr(recover, "stand_alone", lambda *_: writers.append(os.geteuid()))
        assert main(["cluster", "recover", "--data-dir", str(data_dir), "--yes"]) == 0
        assert DataDir(data_dir).record().lost == ("n2", "n3")
        assert writers == [SERVICE_USER.pw_uid]
        assert owners(data_dir) == {SERVICE_USER.pw_uid}
