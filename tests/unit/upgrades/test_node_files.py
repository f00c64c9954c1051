"""Root takes a node's files from a user whose jobs could have written any of them."""

import json
import os
import pwd

import pytest

from croncord.errors import ConfigError
from croncord.node.process.job_users import account_of
from croncord.node.process.launch_spec import remove_directory
from croncord.upgrades import former_user
from croncord.upgrades.node_files import NodeFiles, find_former_user

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change owners")


@pytest.fixture
def user():
    return account_of(pwd.getpwnam("nobody"))


@pytest.fixture
def data(tmp_path, user):
    for name in ("raft", "runs/a.1", "job-home"):
        (tmp_path / "data" / name).mkdir(parents=True)
    for name in ("raft/journal", "cluster.secret", "address", "job-home/notes"):
        (tmp_path / "data" / name).write_text(name)
    give(tmp_path / "data", user)
    return tmp_path / "data"


@pytest.fixture
def victim(tmp_path):
    (tmp_path / "victim").mkdir()
    (tmp_path / "victim/file").touch()
    return tmp_path / "victim"


def give(top, user):
    for path in (top, *top.rglob("*")):
        os.lchown(path, user.uid, user.gid)


def take(files):
    files.close()
    files.take()


def owners(data):
    return {str(it.relative_to(data)) for it in data.rglob("*") if it.lstat().st_uid != 0}


def test_the_user_keeps_only_the_home_of_jobs(data, user):
    take(NodeFiles(data, {}, None, user))
    assert owners(data) == {"job-home", "job-home/notes"}
    assert find_former_user(data) is None


def test_an_interrupted_start_continues(data, user, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(NodeFiles, "_take_home_record", lambda _: os.stat(data / "missing"))  # noqa: PTH116
        with pytest.raises(FileNotFoundError):
            take(NodeFiles(data, {}, None, user))
    former_user.choose_user(data, {}, None)
    assert json.loads((data / "unix-users.json").read_text())["job_user"] == "nobody"


@pytest.mark.parametrize("text", [None, "[", '{"script": "VICTIM/file", "files": "VICTIM/file"}'])
def test_a_launch_spec_names_only_its_own_directory(data, user, victim, text):
    order = data / "runs/a.1/order"
    if text:
        order.write_text(text.replace("VICTIM", str(victim)))
    take(NodeFiles(data, {}, None, user))
    assert order.stat().st_uid == 0, "a job could add it later"
    remove_directory(order.parent)
    assert (victim / "file").exists()


def test_a_link_stays_only_if_it_leads_to_a_directory_of_the_user(data, user, victim, tmp_path):
    (moved := tmp_path / "moved").mkdir()
    (data / "job-home/notes").unlink()
    (data / "job-home").rmdir()
    (data / "job-home").symlink_to(victim)
    (data / "logs").symlink_to(moved)
    for path in (moved, data / "job-home", data / "logs"):
        os.lchown(path, user.uid, user.gid)
    take(NodeFiles(data, {}, None, user))
    assert not os.path.lexists(data / "job-home")
    assert ((data / "logs").resolve(), moved.stat().st_uid) == (moved, 0)


def test_key_files_and_the_configuration_are_closed(data, user, tmp_path):
    key, config = tmp_path / "key", tmp_path / "croncord.toml"
    for path, owner, mode in ((key, user.uid, 0o600), (config, 0, 0o640)):
        path.touch(mode)
        os.chown(path, owner, user.gid)
    take(NodeFiles(data, {"secret_file": str(key)}, config, user))
    assert {(it.stat().st_uid, it.stat().st_gid) for it in (key, config)} == {(0, 0)}


def test_root_reads_no_configuration_that_jobs_can_change(data):
    with pytest.raises(ConfigError, match="nobody can change"):
        former_user.choose_user(data, {}, data / "job-home/notes")


def test_only_the_owner_can_say_that_a_node_with_mixed_files_ran_as_root(data):
    os.chown(data / "address", 0, 0)
    with pytest.raises(ConfigError, match="partly to root and partly to nobody"):
        former_user.choose_user(data, {}, None)
    former_user.choose_user(data, {"allow_other_users": True}, None)
    assert owners(data) == {"job-home", "job-home/notes"}


def test_a_directory_that_the_user_can_replace_is_an_obstacle(data, user):
    assert NodeFiles(data, {}, None, user).obstacle() == ""
    os.chown(data.parent, user.uid, user.gid)
    assert "nobody can replace" in NodeFiles(data, {}, None, user).obstacle()


def test_a_file_that_was_copied_there_changes_no_user(data, user):
    take(NodeFiles(data, {}, None, user))
    (data / "cluster-ca.pem").touch()
    os.chown(data / "cluster-ca.pem", pwd.getpwnam("daemon").pw_uid, 0)
    former_user.choose_user(data, {}, None)
    assert owners(data) == {"job-home", "job-home/notes"}
    assert json.loads((data / "unix-users.json").read_text())["job_user"] == "nobody"
    assert (data / "runs/a.1").stat().st_gid == user.gid
