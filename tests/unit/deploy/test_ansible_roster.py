"""What the Ansible role makes of its hosts and the answer of the running cluster."""

import importlib.util
from pathlib import Path

import pytest

FILTER = (
    Path(__file__).parents[3] / "deploy/ansible/roles/croncord/filter_plugins/croncord_roster.py"
)


@pytest.fixture(scope="module")
def roster():
    spec = importlib.util.spec_from_file_location("croncord_roster", FILTER)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module.FilterModule().filters()["croncord_roster"]


def host(name, *, was="member", removed=False, members=()):
    nodes = [{"name": member} for member in members]
    cluster = {"quorum": True, "nodes": nodes} if members else {}
    return {
        "host": name,
        "name": name,
        "was": was,
        "was_removed": removed,
        "cluster": cluster,
    }


@pytest.mark.parametrize(
    ("hosts", "inventory", "founder", "removed", "elsewhere"),
    [
        ([host("a", was=""), host("b", was="")], "ab", "a", [], []),
        ([host("w", was=""), host("a", was="")], "aw", "a", [], []),
        # Whoever is not in this run may have a cluster, unless it only works for one.
        ([host("a", was="")], "ab", "", [], []),
        ([host("a", was="")], "aw", "a", [], []),
        ([host("a"), host("b")], "ab", "", [], []),
        ([host("a", members="ab"), host("b"), host("c", was="")], "abc", "", [], []),
        ([host("a", members="a"), host("b")], "ab", "", ["b"], []),
        ([host("a"), host("b", removed=True)], "ab", "", ["b"], []),
        ([host("a", members="abc"), host("b")], "ab", "", [], ["c"]),
        ([host("a", was=""), host("b", removed=True)], "ab", "", ["b"], []),
        ([host("a", members="a"), host("w", was="worker")], "aw", "", ["w"], []),
    ],
    ids=[
        "new",
        "new-with-worker",
        "part",
        "without-worker",
        "silent",
        "grows",
        "shrank",
        "knows-it",
        "by-hand",
        "lost",
        "worker-removed",
    ],
)
def test_who_is_in_who_is_out_and_who_begins(roster, hosts, inventory, founder, removed, elsewhere):
    found = roster(hosts, {name: name for name in inventory}, ["w"])
    assert found["founder"] == founder
    assert found["removed"] == removed
    assert found["elsewhere"] == elsewhere
