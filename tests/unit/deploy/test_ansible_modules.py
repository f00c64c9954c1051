"""The decisions of the Ansible role's modules, without Ansible and without hosts."""

import fcntl
import importlib.util
import sys
from pathlib import Path
from unittest.mock import MagicMock

import pytest

ROLE = Path(__file__).parents[3] / "deploy/ansible/roles/croncord"


def load(path):
    spec = importlib.util.spec_from_file_location(path.stem, path)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture
def module(monkeypatch):
    for name in ("", ".module_utils", ".module_utils.basic", ".module_utils.urls"):
        monkeypatch.setitem(sys.modules, f"ansible{name}", MagicMock())
    api = load(ROLE / "module_utils/croncord_api.py")
    monkeypatch.setitem(sys.modules, "ansible.module_utils.croncord_api", api)
    return lambda name: load(ROLE / f"library/croncord_{name}.py")


@pytest.fixture
def deleted(module, tmp_path):
    def find(files):
        for name, content in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(content)
        found = module("secret_cleanup").find_files(tmp_path / "etc/cc", tmp_path / "lib/cc")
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
def test_only_what_the_inventory_says_is_applied(module, node, only_for, requests):
    wanted = {"labels": {"rack": 7}, "only_for": only_for}
    changes = module("node_policy")._node_changes(node, wanted)
    assert [(change.path, change.body) for change in changes] == requests


def test_labels_that_are_not_in_the_inventory_are_reported(module):
    cluster = {"nodes": [worker({"team": "a"}, {"team": "b"})]}
    reason = module("node_policy")._unexpected_labels(cluster, {"w": {"labels": {"team": "a"}}})
    assert "w reports the labels {'team': 'b'}, but the inventory has {'team': 'a'}" in reason
