"""The Ansible role's modules, on files and without hosts."""

import fcntl
import subprocess
import tomllib
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
import yaml

from croncord.config.data_files import AUTONOMOUS_FILES, BACKUPS, BACKUPS_MARK, REPLACED_FILES
from croncord.daemon.recovery.restore import join_token_commands
from croncord.domain.node_model import Node
from croncord.features.backups.files import file_name
from tests.support.ansible_role import PLAYBOOKS, plugin
from tests.support.releases import releases

FILES = plugin("module_utils", "files")


@pytest.fixture
def deleted(tmp_path):
    def find(files):
        for name, content in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(content)
        found = plugin("modules", "secret_cleanup").find_files(
            tmp_path / "etc/cc", tmp_path / "lib/cc"
        )
        return [str(path.relative_to(tmp_path)) for path in found]

    return find


def test_cleanup_deletes_secrets_and_their_copies_and_nothing_else(deleted):
    secrets = {
        "etc/cc/secret": "current\n",
        "etc/cc/accept-secret": "second\n",
        "etc/cc/secret.old": "second",
        "etc/cc/key.pem": "private key",
        "etc/cc.bak/secret": "current\n",
        "lib/cc-backup/cluster.secret": "current\n",
        "lib/cc.left-20260101T000000Z/cluster.secret": "earlier\n",
        "lib/cc.left-20260101T000000Z/admin.token": "token\n",
        "lib/cc/replaced-20260101T000000Z/cluster.secret": "earlier\n",
    }
    others = {
        "etc/cc/ca.pem": "certificate",
        "etc/cc/empty": "",
        "etc/cc/notes": "the secret is current",
        "lib/cc/worker.key": "key",
        "lib/cc-staging/cluster.secret": "of another cluster\n",
        "lib/cc-staging/admin.token": "token\n",
    }
    found = deleted(secrets | others)
    assert sorted(found) == sorted(secrets)
    assert found[-1] == "etc/cc/secret", "an interrupted run must still recognize the copies"


def test_cleanup_finds_nothing_on_a_new_or_clean_worker(deleted):
    assert deleted({}) == []
    assert deleted({"lib/cc/worker.key": "key", "lib/cc/lock": ""}) == []


def test_cleanup_skips_the_data_directory_of_another_running_node(deleted, tmp_path):
    files = {"etc/cc/secret": "s", "lib/cc-2/cluster.secret": "s", "lib/cc-2/lock": ""}
    assert "lib/cc-2/cluster.secret" in deleted(files)
    with (tmp_path / "lib/cc-2/lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert deleted({}) == ["etc/cc/secret"]


def worker(labels, requested=None, only_for=()):
    return {
        "name": "w",
        "role": "worker",
        "state": "up",
        "credential": "key",
        "labels": labels,
        "requested_labels": requested,
        "only_for": list(only_for),
    }


@pytest.mark.parametrize(
    ("node", "only_for", "requests"),
    [
        (worker({"rack": "7"}), None, []),
        (worker({}, {"rack": "7"}), None, [("/nodes/w/accept", {"labels": {"rack": "7"}})]),
        (worker({"rack": "7"}, {"team": "b"}), None, []),
        (worker({"rack": "7"}, only_for=["a"]), None, []),
        (worker({"rack": "7"}, only_for=["a", "b"]), ["b", "a"], []),
        (worker({"rack": "7"}, only_for=["a"]), [], [("/nodes/w/reservation", {"only_for": []})]),
    ],
    ids=["same", "accepted", "not-in-inventory", "unmanaged", "same-tags", "cleared"],
)
def test_only_what_the_inventory_says_is_applied(node, only_for, requests):
    wanted = {"labels": {"rack": "7"}, "only_for": only_for}
    changes = plugin("modules", "policy").node_changes(node, wanted)
    assert [(change.path, change.body) for change in changes] == requests


def test_labels_that_are_not_in_the_inventory_are_reported():
    cluster = {"nodes": [worker({"team": "a"}, {"team": "b"})]}
    reason = plugin("modules", "policy").unsettled_worker(cluster, {"w": {"labels": {"team": "a"}}})
    assert "w reports the labels {'team': 'b'}, but the inventory has {'team': 'a'}" in reason


def test_the_role_moves_the_same_files_as_the_product():
    assert {*FILES.RUN_FILES} == {"runs", *AUTONOMOUS_FILES}
    assert {*FILES.NODE_FILES} == {*REPLACED_FILES}


def test_undoing_a_restore_keeps_the_journal_and_the_results_of_autonomous_jobs(tmp_path):
    stayed = ["autonomous.journal", "runs/local.1/log", "runs/ended/local.2"]
    moved = ["raft/old", "runs/other.1/log"]
    for name in (*stayed, "raft/restored", *(f"replaced-1/{it}" for it in moved)):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    plugin("modules", "restore").put_back(tmp_path / "replaced-1", tmp_path)
    found = [str(it.relative_to(tmp_path)) for it in tmp_path.rglob("*") if it.is_file()]
    assert sorted(found) == sorted(stayed + moved)
    assert FILES.old_data(tmp_path) == []


@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_the_files_of_every_released_role_are_recognized(release):
    templates = [*(release.source / "deploy/ansible/roles/croncord/templates").iterdir()]
    assert len(templates) > 1
    older = [path for path in templates if FILES.is_from_older_role(path)]
    assert older == (templates if release.level < 5 else [])


def test_data_is_moved_aside_without_the_files_of_jobs(tmp_path):
    for name in ("raft", "tls", "job-home", ".ssh"):
        (tmp_path / name).mkdir()
    aside = FILES.set_aside(tmp_path)
    assert {path.name for path in aside.iterdir()} == {"raft", "tls"}
    assert {path.name for path in tmp_path.iterdir()} == {".ssh", "job-home", aside.name}


@pytest.mark.parametrize(("name", "left"), [("croncord", []), ("home", ["home", "home/.ssh"])])
def test_only_a_directory_of_croncord_is_deleted_with_all_its_files(tmp_path, name, left):
    data, clear = tmp_path / name, plugin("modules", "data").clear
    for path in (data / "raft", data / ".ssh", tmp_path / f"{name}.before-20260101T000000Z"):
        path.mkdir(parents=True)
    own = [*FILES.old_data(data), data / "raft"]
    assert clear(data, own)
    assert sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*")) == left
    assert not clear(data, own)


@pytest.mark.parametrize("others", [[], ["mine.backup"]])
def test_automatic_backups_stay_in_place_until_the_data_is_deleted(tmp_path, others):
    backups = tmp_path / "home" / BACKUPS
    backups.mkdir(parents=True)
    header = SimpleNamespace(at=datetime(2027, 1, 2, tzinfo=UTC), node="a", cluster_id="c1")
    for name in (file_name(header, 1, "daily"), BACKUPS_MARK, "../cluster.json", *others):
        (backups / name).touch()
    FILES.set_aside(backups.parent)
    assert len(FILES.automatic_backups(backups)) == 2
    plugin("modules", "data").delete_node(backups.parent, tmp_path / "etc")
    assert ([it.name for it in backups.glob("*")], backups.exists()) == (others, bool(others))


@pytest.mark.parametrize(
    ("runs", "expected"),
    [
        ({"2.0": True}, ("1.0", False)),
        ({"1.0": True}, ("1.0", True)),
        ({"1.0": False}, ("1.0-build2", False)),
        ({"1.0-build2": True, "1.0": False}, ("1.0-build2", True)),
        ({"1.0-build2": True}, ("1.0-build2", True)),
        ({"1.0-build2": False, "1.0": False}, ("1.0-build3", False)),
    ],
)
def test_a_release_that_does_not_run_is_rebuilt_in_another_directory(tmp_path, runs, expected):
    statuses = {f"{tmp_path}/{name}/bin/croncord": int(not it) for name, it in runs.items()}
    module = SimpleNamespace(
        params={"install_dir": tmp_path, "release": "1.0", "is_packaged": False, "python": None},
        run_command=lambda command, **_: (statuses[command[1]], "output", ""),
    )
    homes = [tmp_path / name for name in runs]
    home, is_installed = plugin("modules", "info").release_home(module, homes)
    assert (home.name, is_installed) == expected


@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_editing_settings_keeps_all_other_lines(line_end):
    text = '# mine\nlabel = [\n  "a=b",  # why\n]\nmax-runs = 3\noutput_bytes = 5  # small\n'
    changes = {"label": ['say="ü" \\ 🙂'], "max_runs": None, "output_bytes": 5, "run_jobs": False}
    edited = FILES.with_settings(text.replace("\n", line_end), changes)
    assert edited.splitlines()[:2] == ["# mine", "output_bytes = 5  # small"]
    assert tomllib.loads(edited) == {key: it for key, it in changes.items() if it is not None}
    assert FILES.with_settings(edited, changes) == edited


def test_a_changed_file_can_be_put_back_with_its_time(tmp_path):
    path, file = tmp_path / "secret", plugin("modules", "node").File
    path.write_text("old")
    before = path.stat()
    for wanted in (file(path, link="elsewhere"), file(path), file(tmp_path / "new", link="x")):
        assert wanted.differs()
        wanted.apply()
        assert not wanted.differs()
        wanted.undo()
        assert [*tmp_path.iterdir()] == [path]
        assert (path.read_text(), path.stat().st_mtime_ns) == ("old", before.st_mtime_ns)


def test_workers_get_the_labels_and_reservations_that_the_restore_prints():
    times = dict.fromkeys(("joined_at", "changed_at"))
    labels, place = {"team": "a b=#c"}, {"http": "", "raft": "", "role": "worker"}
    node = Node(name="w 1", labels=labels, only_for=("x", "y"), max_runs=2, **place, **times)
    terms = plugin("modules", "restore").terms_in(join_token_commands([node]))
    assert terms == {"w 1": {"labels": labels, "only_for": ["x", "y"]}}


@pytest.mark.parametrize(
    ("table", "expected"),
    [
        ("", "100000-165535"),
        ("bob:165536:65536\nann:100000:65536\n", "231072-296607"),
        ("root:1000000:3000000000\n", "3001000000-3001065535"),
        ("#croncord:900000:65536\ncroncord2:100000:65536\n", "165536-231071"),
        ("croncord:300000:65536\n", ""),
        ("990:300000:65536\n", ""),
    ],
)
def test_subordinate_ids_are_assigned_once_without_overlap(tmp_path, table, expected):
    task = yaml.safe_load((PLAYBOOKS / "roles/croncord/tasks/rootless.yml").read_text())[0]
    script = task["ansible.builtin.shell"]["cmd"].replace("{{ item }}", "uid").replace("/etc/", "")
    (tmp_path / "subuid").write_text(table)
    stand_ins = 'NAME=croncord; id() { echo 990; }; usermod() { echo "$2"; }\n'
    printed = subprocess.check_output(["sh", "-c", stand_ins + script], cwd=tmp_path, text=True)
    assert printed.partition("\n")[0] == expected
