import json
import sys
import tomllib

import msgspec
import pytest

from croncord.cli.cluster.commands import describe_level, describe_quorum
from croncord.domain.feature_level import LEVEL
from croncord.service import Caller
from croncord.state.cluster.nodes import PutNode
from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.state.cluster_status import cluster_status, health_from

pytestmark = pytest.mark.heavy


def test_machines_are_listed_shown_drained_and_removed(croncord, node):
    _, out, _ = croncord("node", "list")
    assert [line.split()[0] for line in out.splitlines()] == ["NAME", "n1", "n2"]
    assert croncord("node", "drain", "n2")[1].startswith("Draining n2: no new runs")
    assert croncord("node", "show", "n2")[1].startswith("n2 is draining (role: observer).\n")
    assert croncord("node", "undrain", "n2")[0] == 0
    assert not node.state.nodes["n2"].draining
    assert croncord("node", "remove", "n2", "--json")[0] == 0
    assert list(node.state.nodes) == ["n1"]


def test_releases_are_listed_while_machines_run_different_ones(croncord, node):
    assert "VERSION" not in croncord("node", "list")[1]
    for name, version in (("n1", "0.8.0"), ("n2", "0.7.0")):
        machine = msgspec.structs.replace(node.state.nodes[name], version=version)
        node.do(node.backend.do(PutNode(at=node.backend.clock.now(), node=machine)))
    _, out, _ = croncord("node", "list")
    assert [line.split()[2] for line in out.splitlines()] == ["VERSION", "0.8.0", "0.7.0"]


def test_a_machine_says_more_about_itself_for_a_while(croncord, node):
    assert croncord("node", "log-level", "debug")[1] == "The log level of n1 is debug.\n"
    assert node.state.nodes["n1"].log_level == "debug"
    _, out, _ = croncord("node", "log-level", "debug", "--node", "n2", "--for", "15m")
    assert out.startswith("The log level of n2 is debug until ")
    assert "log level     debug until " in croncord("node", "show", "n2")[1]
    _, out, _ = croncord("node", "log-level", "default", "--node", "n2")
    assert out == "The log level of n2 is back to its configured value.\n"
    assert croncord("node", "log-level", "debug", "--node", "ghost")[0] == 5


def test_the_status_is_one_sentence_first(croncord):
    status, out, _ = croncord("cluster", "status")
    assert status == 0
    assert out.startswith(
        "Healthy: n1 is the leader, 2 of 2 nodes up, cannot tolerate a node failure.\n"
    )
    assert json.loads(croncord("cluster", "status", "--json")[1])["leader"] == "n1"


def test_pausing_the_cluster_shows_in_its_status(croncord, node):
    assert croncord("cluster", "pause")[0] == 0
    assert node.state.paused
    assert croncord("cluster", "status")[1].startswith("Paused: n1 is the leader")
    assert croncord("cluster", "resume")[0] == 0
    assert not node.state.paused


def test_a_leadership_transfer_without_a_candidate_is_a_conflict(croncord):
    assert croncord("cluster", "transfer-leader")[0] == 6


def cluster(*states, leader="n1", quorum=True, paused=False, survives=1):
    nodes = [
        {"name": f"n{i}", "state": state, "role": "follower", "version": "", "tzdata": ""}
        | dict.fromkeys(("clock_offset_ms", "disk", "applied_index"))
        for i, state in enumerate(states, start=1)
    ]
    return {
        "nodes": nodes,
        "leader": leader,
        "quorum": quorum,
        "paused": paused,
        "voters": len(nodes),
        "majority": len(nodes) // 2 + 1,
        "survives": survives,
    }


@pytest.mark.parametrize(
    ("facts", "said"),
    [
        (
            cluster("up", "up", "up"),
            "Healthy: n1 is the leader, 3 of 3 nodes up, can tolerate 1 node failure.",
        ),
        (cluster("up"), "Healthy: n1 is the leader, 1 of 1 node up, can tolerate 1 node failure."),
        (
            cluster("up", "up", "down"),
            "n3 is down: n1 is the leader, 2 of 3 nodes up, cannot tolerate a",
        ),
        (
            cluster("up", "down", "down"),
            "n2, n3 are down: n1 is the leader, 1 of 3 nodes up, cannot",
        ),
        (
            cluster("up", "up", paused=True),
            "Paused: n1 is the leader, 2 of 2 nodes up; no scheduled runs",
        ),
        (
            cluster("up", "up", leader=None),
            "No leader: without a leader, no runs start and no changes are accepted; 2 of 2 nodes up.",
        ),
        (
            cluster("up", "up", quorum=False),
            "No leader: without a leader, no runs start and no changes are accepted; 2 of 2 nodes up.",
        ),
    ],
)
def test_the_sentence_names_what_matters_most(facts, said):
    health = health_from(facts)
    assert f"{health.title}: {health.detail}".startswith(said)


def test_a_token_is_printed_alone_and_works_until_it_is_revoked(croncord, monkeypatch):
    status, out, err = croncord("token", "create", "deploy", "--role", "viewer", "--expires", "1d")
    assert status == 0
    token = out.strip()
    assert " " not in token
    assert "will not be shown again" in err
    assert "deploy" in croncord("token", "list")[1]
    assert croncord("--token", token, "job", "list")[0] == 0
    status, _, err = croncord("--token", token, "cluster", "pause")
    assert status == 4
    assert "admin" in err
    monkeypatch.setenv("CRONCORD_TOKEN", token)
    assert croncord("job", "list")[0] == 0
    monkeypatch.delenv("CRONCORD_TOKEN")
    assert croncord("token", "revoke", "deploy")[1] == "Revoked deploy.\n"
    status, _, err = croncord("job", "list", "--token", token)
    assert status == 4
    assert "hint:" in err


def test_two_tokens_of_one_name_are_distinguished_by_their_ids(croncord, node):
    croncord("token", "create", "ci")
    (token,) = node.state.tokens.values()  # a release before this one made another of that name
    node.do(node.backend.put_token(msgspec.structs.replace(token, id="other")))
    assert croncord("token", "revoke", "ci")[0] == 6
    first = json.loads(croncord("token", "list", "--json")[1])["items"][0]["id"]
    assert croncord("token", "revoke", first)[0] == 0
    assert croncord("token", "revoke", "ci")[0] == 0


def test_without_any_token_the_error_explains_how_to_provide_one(croncord, monkeypatch, tmp_path):
    monkeypatch.setenv("CRONCORD_DATA_DIR", str(tmp_path / "empty"))
    status, out, err = croncord("job", "list")
    assert (status, out) == (4, "")
    assert "hint:" in err


def test_no_node_at_all_ends_with_status_3(croncord):
    status, _, err = croncord("--url", "http://127.0.0.1:1", "job", "list")
    assert status == 3
    assert "http://127.0.0.1:1: Connection refused" in err
    assert "hint: Is `croncord serve` running?" in err


@pytest.mark.full
def test_a_user_is_added_with_a_password_from_standard_input(croncord, node, monkeypatch, tmp_path):
    (tmp_path / "password").write_text("correct horse battery\n")
    with (tmp_path / "password").open() as source:
        monkeypatch.setattr(sys, "stdin", source)
        assert croncord("user", "add", "ada", "--role", "viewer")[1] == "Added ada, role viewer.\n"
    assert node.state.users["ada"].role == "viewer"
    assert croncord("user", "list")[1].splitlines()[1].startswith("ada   viewer")
    ada = Caller("user:ada", "admin", "")
    node.do(node.backend.services.users.create_token(ada, {"name": "hers"}))
    assert (
        croncord("user", "remove", "ada")[2]
        == "API tokens created by this user remain valid: hers.\n"
    )
    assert croncord("user", "list")[1] == ""


@pytest.mark.parametrize("typed", ["", "\n", "short\n"])
def test_a_password_that_is_none_is_refused(croncord, monkeypatch, tmp_path, typed):
    (tmp_path / "password").write_text(typed)
    with (tmp_path / "password").open() as source:
        monkeypatch.setattr(sys, "stdin", source)
        status, _, err = croncord("user", "add", "ada")
    assert status == 2
    assert "password" in err


def test_a_setup_link_is_printed_alone(croncord, node):
    status, out, err = croncord("setup-link")
    assert status == 0
    assert out.startswith(f"{node.url}/setup?token=")
    assert err.startswith("The link works once and expires in 15 min")
    assert len(node.state.links) == 1


def test_a_join_token_is_printed_as_the_whole_command_for_the_new_machine(croncord, node):
    status, out, err = croncord("cluster", "join-token", "--expires", "10m", "--role", "voter")
    assert status == 0
    (line,) = out.splitlines()
    assert line.startswith("CRONCORD_JOIN_TOKEN=join_")
    assert " croncord serve --join " in line
    assert "will not be shown again" in err
    made = json.loads(croncord("cluster", "join-token", "--uses", "3", "--json")[1])
    assert (made["uses"], made["role"], made["command"].count(made["token"])) == (3, "auto", 1)
    settings = tomllib.loads(croncord("cluster", "join-token", "--settings")[1])
    assert settings["join"] == [node.http for node in node.state.nodes.values()]
    assert settings["join_token"].startswith("join_")
    kept = repr(node.state.join_tokens.copy_entries())
    assert made["token"].partition(".")[2] not in kept
    assert croncord("cluster", "join-token", "--expires", "30d")[0] == 2


def test_the_last_voter_cannot_leave(croncord):
    status, _, err = croncord("node", "leave")
    assert status == 6
    assert "n1 is the only voter in the cluster" in err


def test_recovery_refuses_where_no_node_has_run(croncord, tmp_path):
    status, _, err = croncord("cluster", "recover", "--data-dir", str(tmp_path / "none"))
    assert status == 2
    assert "no node has used it as its data directory" in err


@pytest.mark.parametrize(
    ("voters", "observers", "words"),
    [
        (1, 0, "The cluster has 1 voter. If it fails, no runs start."),
        (
            2,
            0,
            "needs 2 for a quorum, so both must be up. Add a third voter to tolerate 1 failure.",
        ),
        (3, 0, "The cluster has 3 voters and needs 2 for a quorum, so it tolerates 1 failure."),
        (4, 0, "needs 3 for a quorum, so it tolerates 1 failure, the same as with 3 voters."),
        (5, 1, "so it tolerates 2 failures. It also has 1 non-voting observer."),
    ],
)
def test_the_quorum_is_explained_in_words(voters, observers, words):
    majority = voters // 2 + 1
    nodes = [{"role": "follower"}] * voters + [{"role": "observer"}] * observers
    told = {"voters": voters, "majority": majority, "survives": voters - majority, "nodes": nodes}
    assert describe_quorum(cluster_status(told)).endswith(words)


def test_the_feature_level_can_be_held_indefinitely_to_allow_a_rollback(croncord, node):
    node.state.level = 7
    assert croncord("cluster", "hold-level")[1].startswith("Feature level held. ")
    assert (
        f"feature level  7 of {LEVEL}: held by token:admin (to" in croncord("cluster", "status")[1]
    )
    assert croncord("cluster", "release-level")[1].startswith("Hold released. ")
    assert f"feature level  7 of {LEVEL}: will rise shortly\n" in croncord("cluster", "status")[1]
    node.state.level = LEVEL
    assert f"feature level  {LEVEL}\n" in croncord("cluster", "status")[1]
    assert (
        "To roll back to a release that lacks any of them, restore a backup"
        in croncord("cluster", "hold-level")[1]
    )


def test_the_status_names_the_nodes_that_must_be_upgraded():
    below = [{"name": "n2", "version": "0.7.0"}, {"name": "n3", "version": ""}]
    level = {"agreed": 7, "newest": 8, "held_by": "", "nodes_below": below}
    assert (
        describe_level(cluster_status({"level": level}).level)
        == "7 of 8: n2 (0.7.0), n3 (-) must be upgraded"
    )


def test_the_status_of_hundreds_of_machines_names_those_that_want_a_look(croncord, node):
    crowd_of_nodes(node.backend, 500)
    _, out, err = croncord("cluster", "status")
    first, *lines = out.splitlines()
    assert first.startswith("13 nodes are down: n1 is the leader, 489 of 502 nodes up")
    assert sum(" is draining: " in line for line in lines) == 3
    assert sum("does not report" in line or "has not reported" in line for line in lines) == 3
    assert len(lines) < 50
    assert err == "480 more nodes not shown. See `croncord node list`.\n"
