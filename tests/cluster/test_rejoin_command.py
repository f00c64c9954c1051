"""`croncord cluster rejoin`, on members that are configured like those in containers."""

import os

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, run_cli, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.full]


@pytest.fixture
def fleet(tmp_path):
    with Fleet(tmp_path) as started:
        started["n2"].post("/api/v1/jobs", {"name": "kept", "script": "true"})
        yield started


def offline(node, *words):
    variables = {
        "CRONCORD_NAME": node.name,
        "CRONCORD_DATA_DIR": str(node.data_dir),
        "CRONCORD_HTTP": node.url.removeprefix("http://"),
        "CRONCORD_RAFT": node.raft,
        "CRONCORD_SECRET_FILE": str(node.fleet.directory / "secret"),
        "CRONCORD_PEER": " ".join(f"{it.name}={it.raft},{it.url}" for it in node.fleet.nodes),
    }
    return run_cli("cluster", *words, env=os.environ | variables)


def test_members_wait_for_the_recovered_one_and_join_it(fleet):
    n1, n2, n3 = fleet.nodes
    assert "in use by another running node" in offline(n1, "rejoin", "n2").stderr
    n1.kill()
    wait_for(lambda: n2.call("GET", "/api/v1/nodes/n1").json().get("state") == "down")
    n3.kill()
    n2.kill()
    assert "n2 is not the only voter" in offline(n2, "rejoin", "n2").stderr
    assert "Choose one of n1, n2, n3" in offline(n1, "rejoin", "n4").stderr
    assert not list(fleet.directory.glob("*/replaced-*"))

    for name in ("node.json", "cluster.json"):
        (n1.data_dir / name).write_text("")
    assert offline(n2, "recover", "--yes").returncode == 0
    for node in (n2, n1, n3, n3):
        done = offline(node, "rejoin", "n2")
        assert done.returncode == 0, done.stderr
    assert len(list(fleet.directory.glob("*/replaced-*/raft"))) == 2

    n1.start()
    n3.start()
    wait_for(lambda: all(f"{n2.url} is not responding" in it.log.read_text() for it in (n1, n3)))
    fleet.start_cluster()
    assert all(node.get("/api/v1/jobs/kept") for node in fleet.nodes)


def test_one_member_rejoins_a_working_cluster(fleet):
    fleet["n3"].stop()
    assert offline(fleet["n3"], "rejoin", "n1", "--name", "n3").returncode == 0
    fleet.start_cluster()
    assert fleet["n3"].get("/api/v1/jobs/kept")


LATE_REGISTRATION = """
import asyncio, os
from croncord.__main__ import main
from croncord.daemon.bootstrap import NodeRegistration

register = NodeRegistration.run

async def run(self):
    while not os.path.exists({flag!r}):
        await asyncio.sleep(0.05)
    return await register(self)

NodeRegistration.run = run
raise SystemExit(main())
"""


def test_members_form_no_cluster_of_their_own_while_the_restored_one_starts(tmp_path):
    fleet, backup, flag = Fleet(tmp_path), tmp_path / "backup", tmp_path / "may-register"
    first, *others = fleet.nodes
    with fleet:
        first.post("/api/v1/jobs", {"name": "kept", "script": "true"})
        run_cli(
            "--url", first.url, "--token", TOKEN, "cluster", "backup", backup
        ).check_returncode()
        for node in fleet.nodes:
            node.kill()
        offline(first, "restore", backup, "--replace-data").check_returncode()
        for node in others:
            offline(node, "rejoin", "n1").check_returncode()
            node.log.unlink()

        first.PROGRAM = "-c", LATE_REGISTRATION.format(flag=str(flag))
        fleet.start_nodes()
        wait_for(
            lambda: all("still starting" in it.log.read_text() or it.is_ready() for it in others)
        )
        assert not any(it.is_ready() for it in others)
        flag.touch()
        fleet.wait_ready()
        assert all(node.get("/api/v1/jobs/kept") for node in fleet.nodes)
