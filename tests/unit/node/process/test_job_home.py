"""The separate home directory for a user whose own is the data directory."""

import errno
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import croncord
from croncord.config.data_files import is_node_file
from croncord.node.process.job_home import JobHome
from croncord.node.shim import rundir
from croncord.node.shim.rundir import ORDER

SHARED = [".config", ".docker", ".local", ".ssh"]


def shell(directory, script):
    return subprocess.check_output(["sh", "-ec", script], cwd=directory, text=True).split()


def prepare(data, home=None, node_files=()):
    return JobHome(data / "runs", node_files).prepare(str(home or data), os.geteuid(), os.getegid())


def job(data, script):
    return shell(prepare(data), script)


@pytest.fixture
def data(tmp_path):
    shell(tmp_path, "mkdir data; cd data; mkdir runs logs; touch logs/store admin.token")
    return tmp_path / "data"


@pytest.mark.parametrize(
    ("own", "uid", "gets_home"), [(54321, 54321, True), (0, 65534, False), (0, 0, False)]
)
def test_a_node_s_user_without_a_home_gets_one(data, monkeypatch, own, uid, gets_home):
    monkeypatch.setattr(os, "geteuid", lambda: own)
    home = Path(JobHome(data / "runs").prepare("/", uid, 0))
    assert home == (data / "job-home" if gets_home else Path("/"))
    assert home.is_dir()


def test_a_script_that_empties_its_home_leaves_the_node_s_files(data):
    shell(data, "mkdir replaced-1 keys; touch .node.json.new agent.new keys/tls.pem")
    home = prepare(data, node_files=[data, data / "keys/tls.pem", Path("/etc/secret")])
    assert shell(home, "ls -A; rm -rf $(ls -A)") == SHARED
    assert shell(data, "ls logs/store admin.token keys/tls.pem")


def test_every_file_that_the_source_puts_into_the_data_directory_is_listed():
    source = "".join(it.read_text() for it in Path(croncord.__file__).parent.rglob("*.py"))
    names = set(re.findall(r'data_dir / "([^"/]+)', source))
    assert "raft" in names
    assert [it for it in names if not is_node_file(it)] == [], "add them to config/data_files.py"


def test_files_of_scripts_move_and_keep_their_absolute_paths(data):
    shell(data, "mkdir out; echo 1 >out/a; echo 2 >count; ln -s out current")
    assert job(data, "tar c out | tar t; echo 3 >next; mv next count") == ["out/", "out/a"]
    assert shell(data, "cat out/a count") == job(data, "cat current/a count") == ["1", "3"]
    listing = "find . -printf '%p,%i,%l\n' | sort"
    before = shell(data, listing)
    prepare(data)
    assert shell(data, listing) == before


def test_scripts_reach_a_backups_directory_only_if_the_node_did_not_create_it(data):
    shell(data, "mkdir backups; touch backups/db.sql")
    assert job(data, "ls backups/") == ["db.sql"]
    assert not (data / "backups").is_symlink()
    shell(data, "touch backups/.croncord")
    assert job(data, "ls") == []


def test_hidden_files_stay_where_ssh_and_podman_look_for_them(data):
    shell(data, "echo old >.pgpass")
    job(data, "mkdir -p .ssh; echo host >.ssh/known_hosts")
    assert shell(data, "cat .ssh/known_hosts; find . -maxdepth 1 -type l") == ["host"]
    shell(data, "echo new >draft; mv draft .pgpass; echo later >.netrc")
    assert job(data, "cat .pgpass .netrc") == ["new", "later"]


def test_deleted_files_do_not_come_back(data):
    shell(data, "touch .busy .stale work")
    job(data, "rm .busy work")
    shell(data, "rm .stale")
    assert job(data, "ls -A") == SHARED


def test_a_deleted_home_is_created_again(data):
    shell(data, "echo secret >.pgpass")
    shutil.rmtree(prepare(data))
    assert job(data, "cat .pgpass") == ["secret"]


def test_two_files_with_one_name_are_both_kept_and_reported(data, caplog):
    job(data, "echo mine >report")
    shell(data, "echo other >report")
    assert job(data, "cat report ../report") == ["mine", "other"]
    assert "are different files" in caplog.text


def test_nothing_moves_while_a_script_runs_in_the_old_home(data):
    shell(data, "mkdir runs/old.1 mutex; echo 1 >count")
    (data / "runs/old.1" / ORDER).write_text(json.dumps({"environment": {"HOME": str(data)}}))
    assert job(data, "cat count; test -d mutex") == ["1"]
    shell(data, "rmdir mutex; echo 2 >next; mv next count; rm -r runs/old.1")
    assert job(data, "mkdir mutex; cat count; test ! -L count") == ["2"]


@pytest.mark.parametrize("step", ["unlink", "rename", "symlink_to"])
def test_an_interrupted_move_is_completed(data, monkeypatch, step):
    shell(data, "echo 1 >a; echo 2 >b")
    original = getattr(Path, step)

    def crash_after(*arguments):
        original(*arguments)
        raise SystemExit

    with monkeypatch.context() as patch:
        patch.setattr(Path, step, crash_after)
        with pytest.raises(SystemExit):
            prepare(data)
    assert job(data, "find a b -type f; cat ../a ../b") == ["a", "b", "1", "2"]


@pytest.mark.parametrize(("owner", "write"), [(Path, "symlink_to"), (rundir, "write_json")])
def test_a_full_disk_only_postpones_the_link_to_a_new_file(data, monkeypatch, owner, write):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    job(data, "echo 1 >old; echo 2 >../new")
    with monkeypatch.context() as patch:
        patch.setattr(owner, write, refuse)
        assert job(data, "cat old") == ["1"]
    assert job(data, "cat new") == ["2"]


def test_a_mount_point_stays_reachable_through_a_link(data, monkeypatch, caplog):
    def refuse(*_):
        raise OSError(errno.EBUSY, "busy")

    shell(data, "mkdir volume; echo 1 >volume/a")
    monkeypatch.setattr(Path, "rename", refuse)
    assert job(data, "cat volume/a") == ["1"]
    assert "cannot move" in caplog.text


def test_the_home_of_a_real_user_is_not_rearranged(tmp_path):
    shell(tmp_path, "mkdir -p home/ada; echo 1 >home/ada/notes")
    assert job(tmp_path / "home/ada", "cat notes; test ! -L ../notes") == ["1"]


def test_a_home_that_links_to_the_data_directory_is_replaced(data, tmp_path):
    (tmp_path / "link").symlink_to(data)
    assert prepare(data, f"{tmp_path}/link/") == str(data / "job-home")


@pytest.mark.parametrize(("below", "warns"), [(".local/state/croncord", False), ("data", True)])
def test_a_home_above_the_data_directory_stays(tmp_path, caplog, below, warns):
    (tmp_path / below).mkdir(parents=True)
    assert prepare(tmp_path / below, tmp_path) == str(tmp_path)
    assert ("could delete the data directory" in caplog.text) == warns


def test_a_forged_record_moves_no_file_of_the_node(data):
    prepare(data)
    (data / "job-home.json").write_text(json.dumps({"to_move": ["admin.token", "logs/store"]}))
    prepare(data)
    assert not (data / "admin.token").is_symlink()
    assert not os.path.lexists(data / "job-home/admin.token")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs another user")
def test_root_creates_nothing_behind_a_users_link(data, tmp_path):
    shell(data, "mkdir ../roots; ln -s ../roots job-home; touch mine")
    JobHome(data / "runs").prepare(str(data), 1, 1)
    assert not list((tmp_path / "roots").iterdir())
