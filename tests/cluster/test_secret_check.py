"""`secret check` on real members and a worker, each with its own secret command."""

import pytest

from croncord.client import Client
from croncord.features.secrets import operations as ops
from tests.support.nodes.fleet import TOKEN, Fleet, FleetNode, free_ports, wait_for
from tests.support.nodes.tls_fleet import croncord
from tests.support.nodes.tuned_nodes import STEADY, tuned

pytestmark = pytest.mark.cluster

VALUE = "printed-by-the-store"
PROGRAM = f'#!/bin/sh\necho {VALUE}\necho {VALUE} >&2\ntest "$1" != "not-${{0##*-}}"\n'
"""Fails on node N if its argument is `not-N`."""


def store_options(directory, name):
    program = directory / f"store-{name}"
    program.write_text(PROGRAM)
    program.chmod(0o700)
    return ["--secret-command", f"store={program}"]


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    directory = tmp_path_factory.mktemp("check")
    fleet = Fleet(directory).running(tuned(STEADY))
    for node in fleet.nodes[:2]:
        node._arguments = node._arguments + store_options(directory, node.name)
    with fleet:
        first, token = fleet.nodes[0], directory / "join-token"
        token.write_text(first.post("/api/v1/cluster/join-token", {"role": "worker"})["token"])
        joins = ["--role", "worker", "--join", first.url, "--join-token-file", str(token)]
        FleetNode(fleet, "w1", *free_ports(2), joins + store_options(directory, "w1")).start()
        yield fleet


def wait_statuses(client, expected):
    """Nodes report their settings and connections some time after they start."""

    def report():
        found = client.call(ops.CHECK_SECRET, ops.SecretCheck(secret="DB"))
        assert VALUE not in repr(found)
        return {it.node: it.status for it in found.nodes} == expected and found

    return wait_for(report, what=f"the results {expected}")


@pytest.mark.parametrize("failing", ["n1", "n2", "w1"])
def test_every_member_reports_the_node_whose_read_fails(fleet, failing):
    reference = f"command:store:not-{failing}"
    expected = {"n1": "ok", "n2": "ok", "n3": "not_configured", "w1": "ok", failing: "failed"}
    for node in fleet.nodes:
        client = Client(node.url, token=TOKEN)
        definition = ops.SecretDefinition(secret="DB", body={"from": reference})
        assert client.call(ops.PUT_SECRET, definition).reference == reference
        report = wait_statuses(client, expected)
        assert not report.ok
        assert "exited with code 1" in report.nodes[0].detail
    assert not any(VALUE in node.log.read_text() for node in fleet.created)


def test_stored_secret_needs_no_store(fleet):
    node = fleet.nodes[1]
    node.change("PUT", "/api/v1/secrets/DB", {"value": VALUE})
    expected = dict.fromkeys(("n1", "n2", "n3", "w1"), "ok")
    assert wait_statuses(Client(node.url, token=TOKEN), expected).ok
    done = croncord(
        "secret", "check", "DB", "--node", "n2", CRONCORD_URL=node.url, CRONCORD_TOKEN=TOKEN
    )
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "Check passed: 1 ok.")
