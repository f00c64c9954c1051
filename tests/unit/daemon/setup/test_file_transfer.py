"""Which files change their owner with the service user, and which must not."""

import os
import pwd

import pytest

from croncord.daemon.setup.file_transfer import FileTransfer, NodeFiles, check_transferable
from croncord.errors import ConfigError
from tests.support.system.system_service import needs_root, owners

pytestmark = needs_root

ROOT, OLD, NEW, OTHER = map(pwd.getpwnam, ("root", "daemon", "nobody", "bin"))


def make(path, user, mode=0o600, group=None):
    """Create a file, or a directory if the owner may enter it and it has no suffix."""
    if mode & 0o100 and not path.suffix:
        path.mkdir()
    else:
        path.touch()
    os.chown(path, user.pw_uid, (group or user).pw_gid)
    path.chmod(mode)
    return path


def node_of(directory, user):
    data, etc = (
        make(directory / "data", user, 0o700),
        make(directory / "croncord", ROOT, 0o750, user),
    )
    make(make(data / "raft", user, 0o700) / "journal", user)
    make(make(data / "job-home", OLD, 0o700) / "report", OLD)
    config = make(etc / "croncord.toml", ROOT, 0o640, user)
    return NodeFiles.of({"tls_key": make(directory / "host.key", user)}, data, config)


def access(directory):
    found = {path: path.lstat() for path in directory.rglob("*")}
    return {path: (it.st_uid, it.st_gid, it.st_mode) for path, it in found.items()}


def test_the_new_user_gets_the_files_of_the_old_one_and_no_others(tmp_path):
    files = node_of(tmp_path, OLD)
    kept = [make(files.data_dir / "job-home/theirs", OTHER), make(files.data_dir / "notes", ROOT)]
    secret = make(tmp_path / "croncord/vault.token", OLD)
    before = access(tmp_path)
    assert FileTransfer(files, {OLD.pw_uid}, NEW).apply() == []
    after = access(tmp_path)
    assert [path for path in sorted(before) if before[path] == after[path]] == kept
    assert (
        owners(files.data_dir / "raft") == owners(secret) == owners(files.named[0]) == {NEW.pw_uid}
    )
    assert after[files.config_file] == (0, NEW.pw_gid, 0o100640)
    assert not FileTransfer(files, {OLD.pw_uid}, NEW).is_needed()


def test_root_keeps_its_files_beside_the_configuration_that_are_not_the_nodes(tmp_path):
    files = node_of(tmp_path, ROOT)
    kept = [make(tmp_path / "croncord" / name, ROOT) for name in ("environment", "ca.key")]
    secret = make(tmp_path / "croncord/secret", ROOT)
    FileTransfer(files, {0}, NEW).apply()
    assert [path.stat().st_uid for path in (*kept, secret)] == [0, 0, NEW.pw_uid]


def test_a_shared_configuration_directory_is_left_alone(tmp_path):
    etc = make(tmp_path / "etc", ROOT, 0o755)
    files = node_of(tmp_path, ROOT)._replace(config_file=make(etc / "croncord.toml", ROOT))
    make(etc / "key.pem", ROOT)
    FileTransfer(files, {0}, NEW).apply()
    assert owners(etc) == {0}
    assert access(etc)[files.config_file] == (0, NEW.pw_gid, 0o100640)


def test_links_do_not_lead_out_of_the_nodes_files(tmp_path):
    files, outside = node_of(tmp_path, OLD), make(tmp_path / "outside", OLD, 0o700)
    private, linked = make(outside / "private", OLD), make(outside / "linked", ROOT)
    for link, target in (
        (files.data_dir / "logs", outside),
        (files.data_dir / "job-home/link", private),
        (tmp_path / "keys", outside),
    ):
        link.symlink_to(target)
        os.lchown(link, OLD.pw_uid, OLD.pw_gid)
    (files.data_dir / "raft/hard").hardlink_to(linked)
    before = access(outside)
    transfer = FileTransfer(files._replace(named=(tmp_path / "keys/private",)), {OLD.pw_uid}, NEW)
    assert transfer.apply() == [files.data_dir / "raft/hard"]
    assert (access(outside), outside.stat().st_uid) == (before, OLD.pw_uid)
    assert owners(files.data_dir / "job-home") == {NEW.pw_uid}


def test_roots_own_link_and_hard_links_within_the_directory_are_no_obstacle(tmp_path):
    files = node_of(tmp_path, OLD)
    (files.data_dir / "job-home/copy").hardlink_to(files.data_dir / "job-home/report")
    (tmp_path / "link").symlink_to("data")
    assert FileTransfer(files._replace(data_dir=tmp_path / "link"), {OLD.pw_uid}, NEW).apply() == []
    assert owners(files.data_dir) == {NEW.pw_uid}


def test_a_program_of_a_job_does_not_become_set_user_id_for_the_new_user(tmp_path):
    files = node_of(tmp_path, OLD)
    program = make(files.data_dir / "raft/program.bin", OLD, 0o4755)
    FileTransfer(files, {OLD.pw_uid}, ROOT).apply()
    assert access(tmp_path)[program] == (0, 0, 0o100755)


def test_under_root_the_old_user_can_reach_only_the_files_of_its_jobs(tmp_path):
    files = node_of(tmp_path, OLD)
    FileTransfer(files, {OLD.pw_uid}, ROOT).apply()
    assert owners(files.data_dir / "job-home") == {OLD.pw_uid}
    assert owners(files.data_dir / "raft") == {0}
    assert access(tmp_path)[files.data_dir] == (0, OLD.pw_gid, 0o40710)


@pytest.mark.parametrize(("old", "new"), [(OLD, NEW), (ROOT, NEW), (OLD, ROOT)])
def test_undo_restores_every_file_and_returns_those_that_the_node_has_created(tmp_path, old, new):
    files = node_of(tmp_path, old)
    before, transfer = access(tmp_path), FileTransfer(files, {old.pw_uid}, new)
    transfer.apply()
    created = make(files.data_dir / "raft/snapshot", new)
    transfer.undo(old)
    assert access(tmp_path) == before | {created: (old.pw_uid, old.pw_gid, 0o100600)}


@pytest.mark.parametrize("path", ["/root", "/home/ada"])
def test_a_personal_home_is_not_given_away(tmp_path, path):
    with pytest.raises(ConfigError, match="not only the node's"):
        check_transferable(tmp_path / path)
