"""Every member loses its Raft data, and the user follows the error message."""

import re
import shutil

import pytest

from tests.support.nodes.damage import (
    QUICK,
    UserNode,
    commands_in,
    fill,
    refusal_of,
    run_command,
    run_job,
    start_ready,
    wait_for_backup,
)
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tls_fleet import croncord
from tests.support.nodes.tuned_nodes import tuned

pytestmark = [pytest.mark.cluster, pytest.mark.full]


def lose_raft_data(nodes):
    for node in nodes:
        node.kill()
    for node in nodes:
        shutil.rmtree(node.data_dir / "raft")
        node.log.write_text("")


@pytest.mark.parametrize("count", [1, 3])
def test_readme_cluster_comes_back_from_an_automatic_backup(tmp_path, request, count):
    fleet, witness = Fleet(tmp_path, 0), tmp_path / "witness"
    request.addfinalizer(fleet.close)
    first, *others = nodes = [UserNode(fleet, f"n{number + 1}") for number in range(count)]
    if others:
        first.set_up("cluster", "init")
    start_ready(first)
    fill(first)
    for node in others:
        node.join(first)
        node.token = first.token
        start_ready(node)
    witness.touch()
    script = f'echo "$CRONCORD_NOMINAL_TIME" >> {witness}\n'
    first.post("/api/v1/jobs", {"name": "often", "schedule": "@every 1s", "script": script})

    def wait_for_more_runs():
        before = len(witness.read_text().split())
        wait_for(lambda: len(witness.read_text().split()) >= before + 3, what="three more runs")

    *others, restored = nodes
    wait_for_backup(restored, jobs=2, nodes=count)
    wait_for_more_runs()
    lose_raft_data(nodes)

    for node in nodes:
        message = refusal_of(node)
        assert "has lost its Raft data" in message
        assert not (node.data_dir / "raft").exists()
    (restore,) = commands_in(message, "cluster restore")
    assert restore in croncord("doctor", CRONCORD_DATA_DIR=str(restored.data_dir)).stdout
    for node in nodes:
        assert not node.is_alive or node.stop() == 0
    token_commands = re.findall(r"croncord cluster join-token --name .*", run_command(restore))
    start_ready(restored)
    for node, command in zip(others, token_commands, strict=True):
        node.join(restored, command, "--replace-data")
        start_ready(node)

    for node in nodes:
        run_job(node)  # needs the job, its secret and the API token
    wait_for_more_runs()
    times = witness.read_text().split()
    assert len(times) == len(set(times))


def test_members_with_a_peer_list_heal_but_never_create_a_new_cluster(tmp_path):
    with Fleet(tmp_path, 3).running(tuned(QUICK)) as fleet:
        first, *others = fleet.nodes
        first.post("/api/v1/jobs", {"name": "uses", "script": "true\n"})
        wait_for_backup(first, jobs=1, nodes=3)
        for node in others:
            node.kill()
        lose_raft_data([first])
        assert "This node waits" in refusal_of(first)
        fleet.start_cluster()
        run_job(first)

        lose_raft_data(fleet.nodes)
        messages = [refusal_of(node) for node in fleet.nodes]
        for node in fleet.nodes:
            assert node.stop() == 0
            assert not (node.data_dir / "raft").exists()
        restores = [commands_in(it, "cluster restore")[0] for it in messages]
        (rejoin,) = commands_in(run_command(restores[0]), "cluster rejoin")
        first.start()
        wait_for(first.is_ready, what="the restored member")
        for node, restore in zip(others, restores[1:], strict=True):
            node.log.write_text("")
            assert "This node waits" in refusal_of(node), "its history is of the old cluster"
            assert node.stop() == 0
            run_command(rejoin + restore.partition("--replace-data")[2])  # with its own options
        fleet.start_cluster()
        run_job(others[0])
