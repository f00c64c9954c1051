"""Three real nodes whose cluster secret is changed while they work: docs/secure/cluster-secret.md, step by step."""

import time

import pytest

from croncord.net.peer_auth import PeerSigner
from tests.support.nodes.fleet import TOKEN, Fleet, wait_for
from tests.support.nodes.tls_fleet import croncord
from tests.support.raft_endpoints import End, turn_until
from tests.support.script_probes import EverySecond

pytestmark = pytest.mark.cluster

OLD = b"a secret for tests only, 32 chars"
NEW = b"the secret that comes after, long"
VALUE = "sealed-all-the-time"
CALL = "/internal/v1/ledger/days"


class ChangingFleet(Fleet):
    """Nodes that are restarted one after the other with other secrets."""

    def __init__(self, directory):
        super().__init__(directory)
        self.new = directory / "new-secret"
        self.new.write_bytes(NEW)
        self.new.chmod(0o600)
        self.old = directory / "secret"

    def use(self, node, secret, accepted=None):
        """Give a node other secrets, from its next start on."""
        arguments = node._arguments
        if "--accept-secret-file" in arguments:
            at = arguments.index("--accept-secret-file")
            arguments = arguments[:at] + arguments[at + 2 :]
        at = arguments.index("--secret-file") + 1
        arguments = [*arguments[:at], str(secret), *arguments[at + 1 :]]
        node._arguments = arguments + (["--accept-secret-file", str(accepted)] if accepted else [])

    def roll(self, secret, accepted=None):
        """Restart one node after the other; each has to take part again, and all have to run a job."""
        for node in self.nodes:
            assert node.stop() == 0
            self.use(node, secret, accepted)
            node.start()
            self.wait_ready()
        run_everywhere(self)


def run_everywhere(fleet):
    """Have each node run a script that needs the secret, and see its output through another."""
    node = fleet.nodes[0]
    before = {run["id"] for run in node.get("/api/v1/runs?job=everywhere")["items"]}
    node.post("/api/v1/jobs/everywhere/run")

    def ended():
        runs = [
            run
            for run in node.get("/api/v1/runs?job=everywhere")["items"]
            if run["id"] not in before and run["finished_at"]
        ]
        return len(runs) == 3 and runs

    for run in wait_for(ended, what="a run on each node"):
        assert run["state"] == "succeeded", run
        for each in fleet.nodes:
            answer = each.call("GET", f"/api/v1/runs/{run['id']}/log")
            assert answer.body == f"{len(VALUE)} characters\n".encode()


def signed_with(secret, node, number):
    """Call a node as another node would; returns the status."""
    headers = PeerSigner(secret).headers(
        "GET", node.url, CALL, body=b"", now_ms=time.time_ns() // 1_000_000, nonce=f"n{number}"
    )
    return node.call("GET", CALL, **headers).status


def is_let_in(secret, node):
    """Whether who has that secret is connected on the port of consensus."""
    end = End("n0", secret)
    try:
        end.knows_address(node.name, node.raft)
        return turn_until(lambda: end.connected, end, turns=1000)
    finally:
        end.transport.destroy()


def test_the_secret_is_changed_while_scheduled_runs_continue_and_the_old_one_is_refused(tmp_path):
    with ChangingFleet(tmp_path) as fleet:
        node = fleet.nodes[0]
        node.change("PUT", "/api/v1/secrets/VALUE", {"value": VALUE})
        everywhere = {"script": 'echo "${#VALUE} characters"\n', "secrets": ["VALUE"]}
        node.post(
            "/api/v1/jobs", {"name": "everywhere", "target": {"every_node": True}, **everywhere}
        )
        ticks = EverySecond(fleet, condition='test "$VALUE"', secrets=["VALUE"])
        run_everywhere(fleet)

        fleet.roll(fleet.old, fleet.new)
        fleet.roll(fleet.new, fleet.old)
        done = croncord("secret", "reseal", "--url", node.url, "--token", TOKEN)
        assert (done.returncode, done.stdout.split(";")[0]) == (0, "Re-encrypted 1 secret")
        run_everywhere(fleet)
        fleet.roll(fleet.new)

        # A quick machine has changed it in less than the time that is looked at.
        ticks.wait_runs(13)
        ticks.assert_ran_once_each_second()
        assert node.get("/api/v1/secrets")["items"][0]["is_readable"]

        for number, each in enumerate(fleet.nodes):
            assert signed_with(NEW, each, number) == 200
            assert signed_with(OLD, each, number) == 401
        assert not is_let_in(OLD, fleet.leader())
        stale = fleet.followers()[0]
        assert stale.stop() == 0
        fleet.use(stale, fleet.old)
        stale.start()
        wait_for(lambda: "a different cluster secret" in stale.log.read_text(), what="it told")
        answer = wait_for(lambda: stale.call("GET", "/readyz"), what="its web port")
        assert answer.status == 503
        stale.kill()
        fleet.use(stale, fleet.new)
        stale.start()
        fleet.wait_ready()
        for each in fleet.nodes:
            assert "Traceback" not in each.log.read_text()
