"""Machines that come and go, as real processes, while a job runs every second."""

import re
from datetime import UTC, datetime

import pytest

from croncord.errors import NodeRemoved
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet, start_in_vain, wipe
from tests.support.script_probes import EverySecond

pytestmark = pytest.mark.cluster


@pytest.fixture
def growing(tmp_path):
    with GrowingFleet(tmp_path) as fleet:
        yield fleet


def test_one_node_grows_to_three_and_its_leader_leaves_without_a_missed_or_double_scheduled_run(
    growing,
):
    ticks = EverySecond(growing)
    second = growing.grow("n2")
    growing.wait_voters("n1", "n2")
    growing.grow("n3")
    growing.wait_voters("n1", "n2", "n3")
    said = growing.command("cluster", "status").stdout
    assert "The cluster has 3 voters and needs 2 for a quorum, so it tolerates 1 failure." in said
    ticks.wait_runs(2, after=datetime.now(UTC))

    # A leader takes runs while its followers are slow to report, and `--force` would lose those.
    leader = growing.leader()
    leader.post(f"/api/v1/nodes/{leader.name}/drain")
    view = f"/api/v1/nodes/{leader.name}"
    wait_for(lambda: leader.get(view)["open_runs"] == 0, what="the leader to have no runs")
    assert growing.command("node", "remove", leader.name, "--force").returncode == 0
    assert leader.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    assert f"{leader.name} was removed from the cluster" in leader.log.read_text()
    assert not (leader.data_dir / "cluster.secret").exists()
    growing.forget(leader)
    ticks.wait_runs(3, after=datetime.now(UTC))
    ticks.assert_ran_once_each_second()
    growing.alive()[0].post("/api/v1/jobs/tick/resume")
    assert leader.name not in growing.roles()

    restarted = growing[second.name if second is not leader else "n3"]
    assert restarted.stop() == 0
    restarted.start()  # with the same command line, whose token is spent
    wait_for(lambda: growing.is_member(restarted), what="the restarted node")

    said = start_in_vain(leader, NodeRemoved.exit_code)
    assert f"{leader.name} was removed from its cluster" in said


def test_a_dead_machine_is_replaced_under_its_old_name_and_its_old_disk_is_refused(growing):
    for name in ("n2", "n3"):
        growing.grow(name)
    dead = growing["n3"]
    dead.kill()
    backup = growing.directory / "n3-old-disk"
    dead.data_dir.rename(backup)

    replacement = growing.machine("n3")
    growing.give(replacement, growing.make_token()["token"])
    assert "croncord cluster join-token --name n3" in start_in_vain(replacement)
    growing.give(replacement, growing.make_token(name="n3")["token"])
    growing.take(replacement)  # it was not even removed: it is new until it has caught up
    growing.wait_voters("n1", "n2", "n3")
    growing["n1"].kill()
    growing.leader()
    growing["n2"].post("/api/v1/jobs", {"name": "after", "script": "true", "schedule": "@manual"})
    growing["n1"].start()
    wait_for(lambda: growing.is_member(growing["n1"]), what="n1 back")

    assert replacement.stop() == 0
    replacement.data_dir.rename(growing.directory / "n3-new-disk")
    backup.rename(replacement.data_dir)
    replacement.log.write_text("")
    replacement.start()
    assert replacement.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    assert "n3 was removed from the cluster" in replacement.log.read_text()
    assert "cannot rejoin with this data directory" in start_in_vain(
        replacement, NodeRemoved.exit_code
    )


def test_a_token_lets_one_machine_in_once(growing):
    token = growing.make_token()["token"]
    second = growing.machine("n2")
    growing.give(second, token)
    growing.take(second)
    third = growing.machine("n3")
    growing.give(third, token)
    assert "the join token was already used by n2" in start_in_vain(third)
    growing.give(third, "")
    assert "without a join token or the cluster secret" in start_in_vain(third)


@pytest.mark.slow
def test_one_survivor_of_three_is_recovered_and_the_others_join_it_again(growing):
    first = growing.nodes[0]
    for name in ("n2", "n3"):
        growing.grow(name)
    first.post("/api/v1/jobs", {"name": "kept", "script": "true", "schedule": "@manual"})
    second, third = growing["n2"], growing["n3"]
    place = ("--data-dir", str(first.data_dir))
    first.kill()
    refused = growing.command("cluster", "recover", *place, "--yes")
    assert refused.returncode == 6
    assert "nothing was changed" in refused.stderr
    assert "Start n1 normally" in refused.stderr
    for node in (second, third):
        node.kill()
    wipe(second)

    asked = growing.command("cluster", "recover", *place, answer="no\n")
    assert asked.returncode == 6
    assert "n1 will continue without n2, n3. This cannot be undone." in asked.stdout
    told = growing.command("cluster", "recover", *place, answer="n1\n")
    assert told.returncode == 0, told.stderr
    again = growing.command("cluster", "recover", *place, "--yes")
    assert "is already the only voter" in again.stdout

    growing.nodes = [first]
    first.start()
    growing.wait_ready()
    assert first.get("/api/v1/jobs/kept")["name"] == "kept"
    growing.grow("n2")
    third.start()  # with its old disk
    assert third.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    assert "n3 was removed from the cluster" in third.log.read_text()
    wipe(third)
    growing.grow("n3")
    growing.wait_voters("n1", "n2", "n3")


@pytest.mark.slow
def test_the_sixth_node_observes_and_votes_when_another_one_leaves(growing):
    for name in ("n2", "n3", "n4", "n5"):
        growing.grow(name)
    sixth = growing.machine("n6")
    growing.give(sixth, growing.make_token()["token"])
    growing.nodes.append(sixth)
    sixth.start()
    growing.wait_ready()
    sixth.post("/api/v1/jobs", {"name": "by-n6", "script": "true", "schedule": "@manual"})
    run = sixth.post("/api/v1/jobs/by-n6/run", {"node": "n6"})
    assert growing.wait_run(run["id"])["node"] == "n6"
    assert growing.roles()["n6"] == "observer"
    fifth = growing["n5"]
    assert growing.command("node", "leave", "--url", fifth.url).returncode == 0
    assert fifth.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    growing.forget(fifth)
    wait_for(lambda: growing.roles()["n6"] == "follower", what="n6 to vote")


def test_a_member_accepts_its_advertised_host_before_it_has_joined(tmp_path):
    fleet = Fleet(tmp_path, 2, "--advertise-http", "http://n1.members.test:8470")
    first = fleet.nodes[0]
    try:
        first.start()
        wait_for(lambda: "CronCord is running" in first.log.read_text(), what="the HTTP server")
        assert first.call("GET", "/internal/v1/clock", Host="n1.members.test:8470").status == 401
        assert first.call("GET", "/internal/v1/clock", Host="other.test:8470").status == 421
    finally:
        fleet.close()


def test_a_member_that_has_not_caught_up_does_not_blame_the_quorum(tmp_path):
    fleet = Fleet(tmp_path, 2)
    first = fleet.nodes[0]
    try:
        first.start()
        lines = wait_for(lambda: re.findall(".*accepting runs.*\n", first.log.read_text()))
        assert "until this node has caught up" in lines[0]
        assert "quorum" not in lines[0]
    finally:
        fleet.close()
