"""What real nodes say of the cluster while something is wrong with it: the truth, in the first line."""

import re
import signal

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, free_ports, run_cli, wait_for
from tests.support.nodes.raft_links import Links
from tests.support.nodes.tuned_nodes import STEADY, tuned

pytestmark = pytest.mark.cluster


def croncord(node, *words):
    """Ask one node; returns the exit status and what was printed."""
    done = run_cli("--url", node.url, "--token", TOKEN, *words)
    return done.returncode, done.stdout


def first_line(node):
    return croncord(node, "cluster", "status")[1].splitlines()[0]


def wait_told(node, *words, anywhere=""):
    """Wait until the first line matches all these patterns, and return the whole answer."""

    def told():
        status, out = croncord(node, "cluster", "status")
        first = out.partition("\n")[0]
        return all(re.search(it, first) for it in words) and anywhere in out and (status, out)

    try:
        return wait_for(told, what=str(words))
    except AssertionError:
        raise AssertionError(f"{words} are not in {first_line(node)!r}") from None


def apis(node):
    """What programs are told: readiness, and the figure of the same judgement."""
    ready = node.call("GET", "/readyz")
    metrics = node.call("GET", "/metrics").body.decode().splitlines()
    healthy = next(line for line in metrics if line.startswith("croncord_healthy "))
    return ready.status, ready.json()["cluster"], healthy.split()[1]


def test_two_dead_machines_of_three_are_not_called_up_nor_after_a_restart(reused_fleet):
    survivor, *others = reused_fleet.nodes
    for node in others:
        node.kill()
    silent = "is not responding|is unreachable(?!:)|cannot be reached: Connection refused"
    status, out = wait_told(survivor, "No leader: ", "1 of 3 nodes up", silent)
    assert status == 3
    assert apis(survivor) == (503, "bad", "0")
    status, out = croncord(survivor, "status")
    assert (status, out.partition("\n")[0]) == (3, "No leader")
    assert f"\n1 of 3 nodes up: {survivor.name}\n" in out
    status, out = croncord(survivor, "doctor")
    assert status == 1
    assert "recover --help" in out

    assert survivor.stop() == 0
    survivor.start()
    wait_for(lambda: _answers(survivor), what="the survivor")
    wait_told(survivor, "No leader: ", "1 of 3 nodes up")
    page = survivor.call("GET", "/").body.decode()
    assert "1 of 3" in page


def _answers(node):
    try:
        return node.call("GET", "/healthz").status == 200
    except OSError:
        return False


def test_a_stopped_follower_is_reported_at_once_by_every_interface(reused_fleet):
    stopped, asked = reused_fleet.followers()
    wait_told(asked, "^Healthy: ")
    wait_for(lambda: apis(asked) == (200, "ok", "1"), what="readiness and metrics to agree")
    asked.post("/api/v1/jobs", {"name": "slow", "script": "sleep 600"})
    asked.post("/api/v1/jobs/slow/run", {"node": stopped.name})
    wait_for(lambda: asked.get("/api/v1/runs?state=running")["items"], what="the run")
    assert stopped.stop() == 0
    status, out = croncord(asked, "cluster", "status")  # who upgrades by hand asks right now
    assert (status, out.partition(":")[0]) == (0, f"{stopped.name} is down")
    assert "cannot tolerate a node failure" in out
    status, out = croncord(asked, "status")
    assert (status, out.partition("\n")[0]) == (1, f"{stopped.name} is down")
    assert re.search(rf"slow on {stopped.name}, .*that node is down", out)
    assert out.endswith(f"\n  down: {stopped.name}\n")
    assert apis(asked) == (200, "bad", "0")
    assert re.search(rf"\n(?!ok)\w+ +nodes +{stopped.name}\b", croncord(asked, "doctor")[1])
    assert asked.call("GET", "/nodes").body.count(b"Down, last seen") == 1
    stopped.start()
    assert croncord(asked, "job", "delete", "slow", "--kill")[0] == 0
    wait_told(asked, "Healthy: ")


def test_a_frozen_leader_is_reported_until_it_is_back(reused_fleet):
    leader, asked, _ = reused_fleet.leader_first()
    leader.signal(signal.SIGSTOP)
    wait_told(asked, f"{leader.name} is down: ", "2 of 3 nodes up")
    leader.signal(signal.SIGCONT)
    wait_told(asked, "Healthy: ")


def test_a_node_whose_link_to_the_leader_is_cut_says_that_only_it_is(tmp_path):
    fleet = Fleet(tmp_path).running(tuned(STEADY))
    with Links(fleet, free_ports) as links, fleet:
        leader, alone, other = fleet.leader_first()
        links.cut(alone.name, leader.name)
        words = f"{leader.name} is the leader", rf"{leader.name} \(127\.0\.0\.1:"
        status, out = wait_told(alone, f"^{alone.name} is cut off from the cluster: ", *words)
        assert status == 3
        status, out = croncord(alone, "doctor")
        assert status == 1
        assert "Do not run `cluster recover`" in out
        assert "recover --help" not in out
        wait_told(other, f"{alone.name} is down: {leader.name} is the leader")
        links.mend()
        wait_told(alone, "Healthy: ")


def test_a_node_with_a_wrong_secret_says_that_the_others_refuse_it(own_fleet):
    wrong = own_fleet.followers()[0]
    assert wrong.stop() == 0
    secret = own_fleet.directory / "wrong"
    secret.write_text("quite another secret of a cluster")
    secret.chmod(0o600)
    at = wrong._arguments.index("--secret-file") + 1
    wrong._arguments = [*wrong._arguments[:at], str(secret), *wrong._arguments[at + 1 :]]
    wrong.start()
    wait_for(lambda: _answers(wrong), what="the node to serve")
    wait_told(
        wrong, f"^{wrong.name} is cut off from the cluster: ", "not signed with the cluster secret"
    )
    assert "recover" not in croncord(wrong, "doctor")[1].replace("Do not run `cluster recover`", "")
    asked = next(node for node in own_fleet.nodes if node is not wrong)
    status, _ = wait_told(
        asked, f"{wrong.name} is down: ", anywhere="has a different cluster secret"
    )
    assert status == 0
