"""The commands for join tokens, worker labels and keys, reservations and removal."""

import json
import shlex
import tomllib
from datetime import timedelta

import msgspec
import pytest

from croncord.cli.cluster import node_trust
from croncord.features.secrets.key_rotation import reseal
from croncord.features.secrets.operations import SecretDefinition
from croncord.node.vault import SecretVault
from croncord.service.state_client import StateClient
from croncord.state.cluster.nodes import PutNode, RemoveNode
from tests.support.backend.services import ADMIN
from tests.support.backend.workers import (
    BACKEND_SECRET,
    exchange_secret_for_key,
    introduce,
    join,
    report_secret_file,
    send_secret,
)

pytestmark = pytest.mark.heavy

OLD_SECRET = b"the previous cluster secret"


@pytest.fixture
def as_json(croncord):
    def run(*arguments):
        status, out, err = croncord(*arguments, "--json")
        assert status == 0, err
        return json.loads(out)

    return run


def change_member(node, **fields):
    member = msgspec.structs.replace(node.state.nodes["n1"], **fields)
    node.do(node.backend.do(PutNode(at=node.backend.clock.now(), node=member)))


def test_join_token_is_created_listed_and_revoked(croncord, as_json, node):
    terms = shlex.split("--name web* --label team=a --label os=deb --only-for team-a --ephemeral")
    token = as_json("cluster", "join-token", *terms, "--reusable", "--expires", "365d")
    stored = node.state.join_tokens[token["id"]]
    assert (stored.role, stored.name, stored.is_reusable) == ("worker", "web*", True)
    assert (stored.labels, stored.only_for) == ({"team": "a", "os": "deb"}, ("team-a",))
    assert stored.ephemeral_seconds == 300
    (listed,) = as_json("cluster", "join-tokens")
    assert (listed["uses_left"], listed["created_by"]) == (None, "token:admin")
    table = croncord("cluster", "join-tokens")[1]
    assert "unlimited" in table
    for secret in (stored.key, token["token"]):
        assert secret not in table + json.dumps(listed)
    assert as_json("cluster", "revoke-join-token", token["token"])["id"] == token["id"]
    assert croncord("cluster", "revoke-join-token", token["id"])[0] == 5
    assert croncord("cluster", "join-tokens")[1:] == ("", "There are no join tokens.\n")


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--name a*b*", "one `*`"),
        ("--name ''", "name"),
        ("--name a/b", "name"),
        ("--label ''", "must not be empty"),
        ("--label team=", "labels"),
        ("--only-for ''", "must not be empty"),
        ("--role voter --label team=a", "must be worker"),
        ("--role observer --reusable", "must be worker"),
        ("--role voter --ephemeral 1m", "must be worker"),
        ("--ephemeral 0", "at least 1 second"),
        ("--reusable --uses 2", "has no limit"),
        ("--expires 8d", "unless the token is reusable"),
        ("--reusable --expires 367d", "expires"),
    ],
)
def test_invalid_join_token_is_refused(croncord, node, options, error):
    status, _, err = croncord("cluster", "join-token", *shlex.split(options))
    assert (status, error in err) == (2, True), err
    assert not node.state.join_tokens


@pytest.mark.parametrize(
    ("role", "needs_certificate"), [("worker", False), ("voter", True), ("auto", True)]
)
def test_only_a_worker_joins_without_a_certificate(as_json, node, role, needs_certificate):
    node.backend.authority = "a CA"
    token = as_json("cluster", "join-token", "--role", role)
    assert ("--tls-cert" in token["command"]) == needs_certificate
    assert ("tls_cert" in token["settings"]) == needs_certificate


@pytest.mark.parametrize(("pattern", "name"), [('rack "é" 1', 'rack "é" 1'), ("web*", None)])
def test_command_and_settings_carry_an_exact_name(as_json, pattern, name):
    token = as_json("cluster", "join-token", "--name", pattern)
    assert tomllib.loads(token["settings"]).get("name") == name
    command = shlex.split(token["command"])
    assert (command[command.index("--name") + 1] if "--name" in command else None) == name


@pytest.mark.parametrize(("pattern", "name"), [("web*", "web3"), ("n2", "n2")])
def test_command_for_the_same_machine_has_a_name_that_the_token_admits(
    as_json, node, pattern, name
):
    change_member(node, raft="127.0.0.1:8471")
    token = as_json("cluster", "join-token", "--role", "worker", "--name", pattern)
    assert token["command"].endswith(f"--name {name} --data-dir {name}")


def test_changed_labels_are_shown_and_accepted(croncord, node, monkeypatch):
    node.do(join(node.backend, "w1", labels={"team": "a"}))
    assert "has not requested other labels" in croncord("node", "accept", "w1")[2]
    node.do(introduce(node.backend, "w1", team="b"))
    assert "label change waiting" in croncord("node", "list")[1]
    assert "team=b (to accept: croncord node accept w1)" in croncord("node", "show", "w1")[1]
    with monkeypatch.context() as terminal:
        terminal.setattr(node_trust, "can_ask", lambda: True)
        terminal.setattr(node_trust, "ask", lambda _question: False)
        assert croncord("node", "accept", "w1")[0] == 1
    assert node.state.nodes["w1"].labels == {"team": "a"}
    status, out, _ = croncord("node", "accept", "w1")
    assert (status, out.splitlines()[:2]) == (
        0,
        ["Current labels:   team=a", "Requested labels: team=b"],
    )
    assert node.state.nodes["w1"].labels == {"team": "b"}


def test_node_is_reserved_and_released(croncord, as_json):
    out = croncord("node", "reserve", "n2", "--for", "a,b", "--for", "a")[1]
    assert out == "n2 is reserved for jobs tagged a or b.\n"
    assert "only for a, b" in croncord("node", "list")[1]
    for options in ((), ("--for", ""), ("--for", "a", "--clear")):
        assert croncord("node", "reserve", "n2", *options)[0] == 2
    assert as_json("node", "reserve", "n2", "--clear")["only_for"] == []
    assert croncord("node", "reserve", "nope", "--clear")[0] == 5


def test_nodes_show_their_credential(croncord, as_json, node):
    node.do(introduce(node.backend, "old"))
    for name in ("w1", "w2"):
        node.do(join(node.backend, name, ephemeral_seconds=60))
    report_secret_file(node.backend, "w2")
    change_member(node, runs_jobs=False)
    nodes = {it["name"]: it for it in as_json("node", "list")}
    assert {name: (it["credential"], it["has_cluster_secret"]) for name, it in nodes.items()} == {
        "n1": (None, None),
        "n2": (None, None),
        "old": ("cluster_secret", True),
        "w1": ("key", None),
        "w2": ("key", True),
    }
    lines = {line.split()[0]: line for line in croncord("node", "list")[1].splitlines()}
    assert lines["n1"].endswith("runs no jobs")
    assert "key (issued " in lines["w1"]
    assert "has cluster secret" in lines["w2"]
    assert "removed at shutdown, or after 1 min down" in croncord("node", "show", "w1")[1]


def test_removal_lists_only_the_secrets_that_the_worker_received(croncord, as_json, node):
    token_id = node.do(join(node.backend, "w1", reusable=True))
    node.do(send_secret(node.backend, "w1", "DB"))
    node.do(send_secret(node.backend, "n1", "OTHER"))
    assert as_json("node", "secrets", "w1")["secrets"] == ["DB"]
    status, out, _ = croncord("node", "remove", "w1", "--force")
    assert status == 0
    assert "w1 has received these secrets:\n  DB\nIf the machine" in out
    assert f"still valid: croncord cluster revoke-join-token {token_id}" in out
    after = as_json("node", "secrets", "w1")
    assert (after["secrets"], after["cluster_secret"]) == (["DB"], "never")
    assert after["removed_at"]
    assert (
        f"forced; join token {token_id}; received secrets (1): DB"
        in croncord("audit", "--action", "node.remove")[1]
    )


def test_removal_revokes_the_join_token_on_request(croncord, as_json, node):
    token_id = node.do(join(node.backend, "w1", uses=2))
    removed = as_json("node", "remove", "w1", "--revoke-token")
    assert (removed["state"], removed["revoked_token"]) == ("left", token_id)
    assert removed["received"]["next_steps"] == []
    assert not node.state.join_tokens
    assert "no valid join token" in croncord("node", "remove", "n2", "--revoke-token")[1]


def test_spent_or_expired_join_token_is_not_reported_as_valid(as_json, node):
    spent = node.do(join(node.backend, "spent"))
    expired = node.state.join_tokens[node.do(join(node.backend, "expired", uses=2))]
    past = expired.created_at - timedelta(seconds=1)
    node.state.join_tokens[expired.id] = msgspec.structs.replace(expired, expires_at=past)
    for name in ("spent", "expired"):
        assert as_json("node", "secrets", name)["join_token"] is None
    assert [it["id"] for it in as_json("cluster", "join-tokens")] == [spent]


def test_deregistering_does_not_clear_the_list_of_secrets(croncord, as_json, node):
    node.do(join(node.backend, "w1", ephemeral_seconds=60))
    node.do(send_secret(node.backend, "w1", "DB"))
    node.do(node.backend.finish(next(iter(node.state.open_runs)), node="w1"))
    now = node.backend.clock.now()
    node.do(node.backend.do(RemoveNode(at=now, by="node:w1", name="w1", deregisters=True)))
    assert "croncord node secrets w1" in croncord("node", "remove", "w1")[2]
    assert "DB" in croncord("audit", "--action", "node.deregister")[1]
    node.do(join(node.backend, "w1", disk="second start", ephemeral_seconds=60))
    assert as_json("node", "secrets", "w1")["secrets"] == ["DB"]


@pytest.mark.parametrize("kind", ["member", "no key", "exchanged", "secret file"])
def test_node_that_had_the_cluster_secret_has_all_secrets(croncord, node, kind):
    node.do(
        node.backend.secrets.put(
            ADMIN, SecretDefinition(secret="DB", body={"value": "long enough"})
        )
    )
    name = "n2" if kind == "member" else "w1"
    if kind == "secret file":
        node.do(join(node.backend, name))
        report_secret_file(node.backend, name)
    elif kind != "member":
        node.do(introduce(node.backend, name))
    if kind == "exchanged":
        node.do(exchange_secret_for_key(node.backend, name))
    out = croncord("node", "remove", name)[1]
    assert "gives access to all secrets.\n  DB\n" in out
    assert "Rotate the cluster secret" in out


def test_list_of_a_worker_with_a_rotated_cluster_secret_may_be_incomplete(as_json, node):
    node.do(introduce(node.backend, "w1"))
    node.do(exchange_secret_for_key(node.backend, "w1", OLD_SECRET))
    report = as_json("node", "secrets", "w1")
    assert report["cluster_secret"] == "previous"
    assert "may be incomplete" in report["next_steps"][-1]


def worker_findings(croncord):
    checks = json.loads(croncord("doctor", "--json")[1])
    return [
        (it["verdict"], f"{it['message']} -> {it['advice']}")
        for it in checks
        if it["check"].startswith("worker ")
    ]


@pytest.mark.full
def test_doctor_leads_through_the_change_to_keys_without_failing(croncord, node):
    def expect(*texts):
        findings = worker_findings(croncord)
        assert [verdict for verdict, _ in findings] == ["warning"] * len(texts), findings
        assert all(text in found for text, (_, found) in zip(texts, findings, strict=True))
        assert croncord("doctor")[0] == 0
        assert croncord("cluster", "status")[1].startswith("Healthy")

    expect()
    node.do(introduce(node.backend, "w1"))
    expect("use the cluster secret: w1 -> A worker gets its key")
    status, _, err = croncord("cluster", "require-node-keys")
    assert (status, "w1" in err, "croncord node remove" in err) == (6, True, True)
    node.do(exchange_secret_for_key(node.backend, "w1"))
    expect("croncord cluster require-node-keys", "rotate it")
    assert "Rotate it" in croncord("cluster", "require-node-keys")[2]
    node.do(introduce(node.backend, "w1", team="b"))
    expect("rotate it", "croncord node accept w1")
    report_secret_file(node.backend, "w1")
    assert "can still read the cluster secret: w1" in worker_findings(croncord)[0][1]
    assert croncord("cluster", "require-node-keys", "--off")[0] == 0
    assert "require-node-keys" in worker_findings(croncord)[1][1]


def test_doctor_passes_workers_that_joined_with_a_token(croncord, node):
    node.do(join(node.backend, "w1"))
    assert [verdict for verdict, _ in worker_findings(croncord)] == ["ok"]


def test_reseal_reports_worker_keys_apart_from_secrets(croncord, as_json, node):
    node.do(introduce(node.backend, "w1"))
    node.do(exchange_secret_for_key(node.backend, "w1", OLD_SECRET))
    assert "croncord secret reseal" in worker_findings(croncord)[0][1]
    status, out, _ = croncord("secret", "reseal")
    assert (status, "the keys of these workers: w1." in out, "Set its" in out) == (1, True, False)
    vault = SecretVault(BACKEND_SECRET, accepted=[OLD_SECRET])
    report = node.do(reseal(StateClient(node.backend.replica, node.backend.clock), vault, ADMIN))
    assert (report.resealed, report.resealed_worker_keys, report.unreadable_workers) == (0, 1, [])
    assert [verdict for verdict, _ in worker_findings(croncord)] == ["ok"]
    assert as_json("secret", "reseal")["current"] == 0
    assert as_json("secret", "list")["items"] == []


def test_events_name_a_worker_that_gets_a_key_and_nothing_else(node):
    node.do(introduce(node.backend, "w1"))
    events = []
    node.backend.services.watch(events.append)
    node.do(exchange_secret_for_key(node.backend, "w1"))
    assert [{**it, "index": 0} for it in events] == [{"index": 0, "kind": "node", "name": "w1"}]


@pytest.mark.parametrize(
    ("options", "role", "option"),
    [([], "worker", "--role worker"), (["--role", "auto"], "auto", "--role auto")],
)
def test_a_token_for_a_removed_worker_has_its_role_unless_another_is_given(
    croncord, node, options, role, option
):
    node.do(join(node.backend, "w1"))
    node.do(node.backend.do(RemoveNode(at=node.backend.clock.now(), name="w1")))
    _, out, err = croncord("cluster", "join-token", "--name", "w1", "--format", "join", *options)
    assert out.endswith(f"{option} --name w1 --replace-data\n")
    assert [it.role for it in node.state.join_tokens.values() if it.name] == [role]
    assert err.endswith(
        "Next, run the `croncord join` command above as root on the host of w1 or its replacement.\n"
    )
