import json

import pytest

from croncord.cli.output import note
from croncord.domain.node_model import Node
from croncord.state.cluster.nodes import PutNode


@pytest.fixture
def racks(node):
    """Two racks of three machines, besides the two nodes that there are."""
    for rack in "ab":
        for number in range(3):
            put(node, f"web-{rack}{number}", rack=rack, site="fra" if number else "ams")
    return node


def put(node, name, **labels):
    now = node.backend.clock.now()
    machine = Node(name=name, http="", raft="", labels=labels, joined_at=now, changed_at=now)
    node.do(node.backend.do(PutNode(at=now, node=machine)))


def draining(node):
    return [name for name, it in node.state.nodes.items() if it.draining]


def test_a_rack_is_drained_and_given_back(croncord, racks):
    status, out, _ = croncord("node", "drain", "--label", "rack=a")
    assert status == 0
    assert (
        out
        == "Draining 3 nodes with rack=a: no new runs start there, and runs in progress continue.\n"
    )
    assert draining(racks) == ["web-a0", "web-a1", "web-a2"]
    assert croncord("node", "undrain", "--label", "rack=a", "--label", "site=fra")[1] == (
        "Undrained 2 nodes with rack=a, site=fra: new runs can start there again.\n"
    )
    assert draining(racks) == ["web-a0"]
    _, out, err = croncord("node", "drain", "--label", "rack=a", "--json")
    assert [(it["name"], it["draining"]) for it in json.loads(out)] == [
        ("web-a0", True),
        ("web-a1", True),
        ("web-a2", True),
    ]
    assert (
        err
        == "Already draining: web-a0. A later `node undrain` with the same --label will undrain these nodes too.\n"
    )


@pytest.mark.parametrize(
    ("arguments", "status", "told"),
    [
        (["--label", "rack=z"], 5, "no node has the label rack=z"),
        (["--label", "rack="], 2, "'rack=' is not in KEY=VALUE format"),
        (["--label", ""], 2, "'' is not in KEY=VALUE format"),
        (["--label", "rack"], 2, "'rack' is not in KEY=VALUE format"),
        (["--label", "rack=a", "--label", "rack=b"], 2, "'rack' is specified twice"),
        (["--label", "rack=a", "n1"], 2, "specify either a node name or --label"),
        ([], 2, "specify either a node name or --label"),
    ],
)
def test_nothing_is_drained_that_was_not_meant(croncord, racks, arguments, status, told):
    found, _, err = croncord("node", "drain", *arguments)
    assert found == status
    assert told in err
    assert draining(racks) == []


def test_waiting_ends_when_nothing_runs_there(croncord, racks, monkeypatch):
    backend = racks.backend
    racks.do(backend.job())
    run = racks.do(backend.run()).id
    racks.do(backend.launch(run, node="web-a1"))

    def finish_once_waited_for(text):
        note(text)
        if text.startswith("Waiting"):
            racks.do(backend.finish(run, node="web-a1"))

    monkeypatch.setattr("croncord.cli.cluster.node_drain.note", finish_once_waited_for)
    monkeypatch.setattr("croncord.cli.cluster.node_drain._PAUSE_SECONDS", 0.01)
    status, _, err = croncord("node", "drain", "--label", "rack=a", "--wait")
    assert status == 0
    assert err == "Waiting for 1 run on web-a1.\nDrain complete: no active runs remain.\n"
    assert not racks.state.runs_of_node("web-a1")


def test_machines_that_together_form_a_quorum_must_not_be_off_at_once(croncord, racks):
    put(racks, "n1", rack="a")
    _, _, err = croncord("node", "drain", "--label", "rack=a")
    assert err == (
        "These nodes include 1 of 1 voter. "
        "If they are all down at once, the cluster loses its quorum and no runs start on any node.\n"
    )


def test_machines_are_listed_by_words_state_role_and_label(croncord, racks):
    def names(*arguments):
        return [line.split()[0] for line in croncord("node", "list", *arguments)[1].splitlines()]

    assert names("--label", "rack=b, site=ams") == ["NAME", "web-b0"]
    assert names("--role", "leader") == ["NAME", "n1"]
    assert names("web", "site=ams") == ["NAME", "web-a0", "web-b0"]
    assert names("--version", "9.9") == []
    croncord("node", "drain", "web-b2")
    assert names("--state", "draining", "--label", "rack=b") == ["NAME", "web-b2"]
    assert croncord("node", "list", "--state", "joining")[2] == "No nodes match.\n"
