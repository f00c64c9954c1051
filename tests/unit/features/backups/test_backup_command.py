import json

import pytest

from croncord.domain.node_model import Node
from croncord.errors import NoLeader
from croncord.features.backups.operations import BackupOrder
from croncord.state.cluster.nodes import MarkNodes, PutNode
from tests.support.backend.services import ADMIN


def test_a_backup_of_logs_warns_while_a_member_is_down(croncord, node, tmp_path):
    def back_up(*options):
        status, _, err = croncord("cluster", "backup", "--force", str(tmp_path / "b"), *options)
        assert status == 0
        return err

    now = node.backend.clock.now()
    member = Node(name="n3", http="", raft="127.0.0.1:1", joined_at=now, changed_at=now)
    node.do(node.backend.do(PutNode(at=now, node=member)))
    assert "warning" not in back_up("--output")
    node.do(node.backend.do(MarkNodes(at=now, term=1, down=("n3",))))
    assert "only on members that are down (n3) will be missing" in back_up("--output")
    assert "warning" not in back_up("--ledger")


def test_a_backup_counts_the_logs_that_it_lacks(croncord, node, tmp_path, monkeypatch):
    def back_up(*options):
        return croncord("cluster", "backup", "--force", "--output", str(tmp_path / "b"), *options)

    backend = node.backend
    node.do(backend.job(overlap="allow"))
    _whole, *gone = (node.do(backend.ran("backup", b"text")) for _ in range(3))
    lost, active = (node.do(backend.run()).id for _ in range(2))
    for run_id in (lost, active):
        node.do(backend.launch(run_id))
        node.do(backend.write(run_id, b"beginning"))
    assert "warning" not in back_up()[2]

    node.do(backend.lose(lost))
    logs, status_of = backend.services.logs, backend.services.logs.status
    monkeypatch.setattr(logs, "status", lambda key: None if key.run_id in gone else status_of(key))
    status, out, err = back_up()
    gaps = "2 logs or file archives are missing and 1 log or file archive is incomplete"
    assert (status, f"yes, but {gaps}" in out, f"warning: in this backup, {gaps}" in err) == (
        0,
        True,
        True,
    )
    summary = json.loads(back_up("--json")[1])
    assert (summary["missing_logs"], summary["partial_logs"]) == (2, 1)


def test_without_a_quorum_only_a_marked_local_backup_works(croncord, node, tmp_path, monkeypatch):
    async def barrier(**_options):
        raise NoLeader("no quorum")

    monkeypatch.setattr(node.backend.replica, "barrier", barrier)
    with pytest.raises(NoLeader) as raised:
        node.do(node.backend.backup.begin(ADMIN, BackupOrder()))
    assert "--local" in raised.value.hint
    file = str(tmp_path / "b")
    assert json.loads(croncord("cluster", "backup", "--local", "--json", file)[1])["local"]
    assert "local copy of n1" in croncord("cluster", "backup", "--local", "--force", file)[2]
