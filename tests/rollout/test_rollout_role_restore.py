"""Restores with the role, on hosts whose data directories are mount points.

The tests build on each other and run in the order in which they stand here.
"""

import json
import os
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.system.ssh_hosts import Shell, wait_for
from tests.support.system.ticks import (
    assert_each_ran_once,
    assert_none_ran_twice,
    start_ticks,
    wait_for_tick,
)

pytestmark = pytest.mark.slow

HOSTS = 4
DATA = "/var/lib/croncord"
OTHER_CLUSTER = """
    export CRONCORD_DATA_DIR=/root/other CRONCORD_BOOTSTRAP_TOKEN_FILE=/root/other.token
    (umask 077; echo first-token-of-the-other-cluster >other.token)
    croncord serve --http 127.0.0.1:9470 --raft 127.0.0.1:9471 >/dev/null 2>&1 &
    until printf other | croncord secret set DB; do sleep 0.5; done
    croncord job create other --command 'printf "$DB" | wc -c' --secret DB
    croncord cluster backup other.backup; kill $!
"""
RECORDER = """croncord job create record-NODE --node NODE --autonomous --schedule '*/10 * * * * *' \
    --tag team-a --command 'echo $CRONCORD_NOMINAL_TIME >>/tmp/started; exit 3'"""
WAIT_FOR_GO = "until test -e /run/go; do sleep 1; done"


@pytest.fixture(scope="module")
def play(lab, tmp_path_factory):
    inventory = tmp_path_factory.mktemp("inventory") / "roles.json"
    worker = {"croncord_role": "worker", "croncord_labels": {"rack": 7}}
    inventory.write_text(json.dumps({"croncord": {"hosts": {"node4": worker}}}))

    def run(playbook, *options, fails=False, **variables):
        package = os.environ["CRONCORD_TEST_PACKAGE"]
        options += ("--inventory", str(inventory))
        recap = lab.play(playbook, *options, croncord_package=package, **variables)
        assert (recap.failed + recap.unreachable > 0) == fails, recap.output
        return recap

    return run


@pytest.fixture(scope="module")
def shells(lab, play):
    found = [Shell(lab, host) for host in lab.hosts]
    for shell in found:
        shell(f"mkdir -p {DATA} /srv/disk/lost+found; mount --bind /srv/disk {DATA}")
    play("site.yml")
    start_ticks(found[0])
    found[0]("croncord node reserve node4 --for team-a")
    wait_for_tick(found)
    return found


@pytest.fixture(scope="module")
def backups(shells, play, tmp_path_factory):
    """A backup of this cluster, and one of a cluster with another secret and first token."""
    directory = tmp_path_factory.mktemp("backups")
    play("backup.yml", croncord_backup_dir=str(directory))
    (own,) = directory.iterdir()
    shells[0](OTHER_CLUSTER)
    (directory / "other").write_bytes(shells[0].get("other.backup"))
    shells[0]("croncord job create later --command true")
    return {"own": str(own), "other": str(directory / "other")}


def jobs(shell):
    return [job["name"] for job in shell.json("job list")]


def leftovers(shell):
    return shell(
        f"ls -d /tmp/croncord-* /var/lib/ansible-* {DATA}/replaced-* || true"
    ).stdout.split()


def started_times(shell):
    return shell("cat /tmp/started || true").stdout.split()


def assert_starts_again_and_nothing_twice(shell):
    before = len(started_times(shell))
    wait_for(lambda: started_times(shell)[before:], 90, f"a run on {shell.name}")
    times = started_times(shell)
    assert len(times) == len(set(times)), shell.name


def test_a_second_run_and_a_previewed_restore_change_nothing(shells, play, backups):
    assert play("site.yml").changed == 0
    play("backup.yml", "--check", croncord_restore=backups["own"])
    assert jobs(shells[0]) == ["later", "tick"]
    assert leftovers(shells[0]) == []


def test_another_control_node_saves_the_first_admin_token(lab, shells, play, tmp_path):
    play("site.yml", "--limit", "node1", croncord_token_path=str(tmp_path / "token"))
    assert (tmp_path / "token").read_text() == lab.token_file.read_text()


def test_a_backup_with_another_secret_leaves_the_cluster_running(shells, play, backups):
    show = "systemctl show croncord -p InvocationID"
    before = [shell(show).stdout for shell in shells]
    recap = play("backup.yml", croncord_restore=backups["other"], fails=True)
    assert "cannot decrypt 1 secret" in recap.output
    assert [shell(show).stdout for shell in shells] == before
    assert [path for shell in shells for path in leftovers(shell)] == []
    assert_each_ran_once(shells)


def test_a_restored_node_that_does_not_start_brings_the_old_cluster_back(shells, play, backups):
    first, drop_in = shells[0], "/etc/systemd/system/croncord.service.d/broken.conf"
    only_with_old_data = f"[Service]\nExecStartPre=test -e {DATA}/cluster.json\nRestart=no\n"
    first.put(drop_in, only_with_old_data.encode())
    first("systemctl daemon-reload")
    first(RECORDER.replace("NODE", first.name))
    wait_for(lambda: started_times(first), 60, "the autonomous job")
    recap = play("backup.yml", croncord_restore=backups["own"], fails=True)
    first(f"rm {drop_in}; systemctl daemon-reload")
    assert "started again with their old data" in recap.output
    wait_for_tick(shells)
    wait_for(lambda: set(first.node_states().values()) == {"up"}, 60, "all nodes")
    assert_starts_again_and_nothing_twice(first)
    first(f"croncord job delete record-{first.name} --yes --kill; rm /tmp/started")
    assert jobs(first) == ["later", "tick"]
    assert [path for shell in shells for path in leftovers(shell)] == []


def test_a_restore_onto_mount_points_names_what_it_leaves(lab, shells, play, backups):
    token = lab.token_file.read_text()
    run = shells[0].json("job run tick")["id"]
    lab.wait_run(lab.hosts[0], run)
    recap = play("backup.yml", croncord_restore=backups["own"])
    assert lab.token_file.read_text() == token
    assert lab.get(lab.hosts[0], f"/api/v1/runs/{run}")["state"] == "succeeded"
    assert jobs(shells[2]) == ["tick"]
    nodes = lab.get(lab.hosts[1], "/api/v1/nodes")["items"]
    assert [node["state"] for node in nodes] == ["up"] * 4
    assert (nodes[3]["labels"], nodes[3]["only_for"]) == ({"rack": "7"}, ["team-a"])
    for shell in shells:
        (old_data,) = leftovers(shell)
        assert old_data in recap.output
    wait_for_tick(shells)
    assert_none_ran_twice(shells)


def test_a_restore_keeps_the_worker_running_and_the_results_of_every_host(shells, play, tmp_path):
    first, worker = shells[0], shells[3]
    for shell in shells:
        first(RECORDER.replace("NODE", shell.name))
    wait_for(lambda: all(map(started_times, shells)), 60, "the autonomous jobs")
    play("backup.yml", croncord_backup_dir=str(tmp_path))
    (backup,) = tmp_path.iterdir()
    for member in shells[:3]:
        member("systemctl stop croncord")
    before = started_times(worker)
    during_outage = wait_for(lambda: started_times(worker)[len(before) + 1 :], 60, "a run")[0]
    # Holds the playbook after it has stopped the nodes, and before any host joins.
    hold = "/etc/systemd/system/croncord.service.d/hold.conf"
    first.put(hold, f"[Service]\nExecStartPre=sh -c '{WAIT_FOR_GO}'\n".encode())
    first("systemctl daemon-reload")

    with ThreadPoolExecutor() as pool:
        restore = pool.submit(play, "backup.yml", croncord_restore=str(backup))
        state = "systemctl show croncord --value -p SubState"
        wait_for(lambda: "start-pre" in first(state).stdout, 300, "the restored member")
        worker_state = worker(state).stdout.strip()
        first(f"touch /run/go; rm {hold}; systemctl daemon-reload")
        restore.result()

    assert worker_state == "running"

    def reported():
        runs = first.json("run list --job record-node4 --limit 500")
        return [it for it in runs if it["exit_code"] == 3 and during_outage in json.dumps(it)]

    assert [it["state"] for it in wait_for(reported, 90, "the worker's result")] == ["failed"]
    for shell in shells:
        assert_starts_again_and_nothing_twice(shell)


def test_a_removed_worker_rejoins_with_the_printed_commands(shells, play):
    first, worker = shells[0], shells[3]
    first("croncord node remove node4 --force")
    wait_for(lambda: worker(f"ls {DATA}").stdout.count("removed.json"), 90, "the worker to stop")
    (command,) = re.findall(r"`(croncord cluster join-token .*?)`", play("site.yml").output)

    worker(f"{first(command).stdout.strip()} --replace-data")

    play("site.yml")
    assert [it["role"] for it in first.json("node list")][3:] == ["worker"]
    assert_starts_again_and_nothing_twice(worker)
    for shell in shells:
        first(f"croncord job delete record-{shell.name} --yes --kill")


def test_an_automatic_backup_brings_back_members_without_raft_data(lab, shells, play, tmp_path):
    first, backup = shells[0], tmp_path / "automatic"
    run = first.json("job run tick")["id"]
    lab.wait_run(lab.hosts[0], run)
    first("touch before; croncord job create newest --command true")
    find = f"find {DATA}/backups -name '*.backup' -newer before -user croncord"
    path = wait_for(lambda: first(find).stdout, 300, "an automatic backup").split()[0]
    backup.write_bytes(first.get(path))
    for shell in shells[:3]:
        shell(f"systemctl stop croncord; rm -r {DATA}/raft")
    recap = play("site.yml", croncord_ready_seconds=5, fails=True)
    assert "has lost its Raft data" in recap.output

    # As if an earlier attempt had been interrupted while it moved the data aside.
    move = {"directory": "replaced-1", "names": first(f"ls {DATA}").stdout.split()}
    first.put(f"{DATA}/restoring", json.dumps(move).encode())
    first(
        f"cd {DATA}; mkdir replaced-1; mv cluster.secret replaced-1; chown croncord restoring replaced-1"
    )
    play("backup.yml", croncord_restore=str(backup))
    assert set(first.node_states().values()) == {"up"}
    assert lab.get(lab.hosts[0], f"/api/v1/runs/{run}")["state"] == "succeeded"
    for shell in shells[:3]:
        shell(f"ls {DATA}/backups/*.backup")
    wait_for_tick(shells)
    assert_none_ran_twice(shells)


def test_the_old_secret_opens_a_backup_of_another_cluster(lab, shells, play, backups):
    options = ["--old-secret-file", "/root/other/cluster.secret"]
    recap = play("backup.yml", croncord_restore=backups["other"], croncord_restore_options=options)
    assert "the file in --old-secret-file" in recap.output
    assert shells[1]("croncord job run other --follow").stdout == "5\n"
    assert "now has a new one" in recap.output
    assert lab.get(lab.hosts[1], "/api/v1/me")["role"] == "admin"
    assert lab.token_file.read_text().strip() not in recap.output


def test_another_control_node_saves_no_rejected_token(shells, play, tmp_path):
    recap = play("site.yml", "--limit", "node1", croncord_token_path=str(tmp_path / "token"))
    assert "no longer accepts its first admin token" in recap.output
    assert not (tmp_path / "token").exists()


def test_the_variable_allows_other_users_and_the_node_keeps_it(shells, play):
    shells[0]("croncord job create who --command 'id -un' --user nobody")
    play("site.yml", "--limit", "node2", croncord_run_as="root")
    assert shells[0]("croncord job run who --follow").stdout == "nobody\n"
    assert play("site.yml", "--limit", "node2").changed == 0


def test_removal_empties_the_mount_points_and_names_copies(shells, play):
    assert f"{DATA}/replaced-" in play("remove.yml", "--limit", "node4").output
    shells[0](f"mkdir -p {DATA}.before-20260101T000000Z/raft {DATA}.old/raft")
    recap = play("remove.yml", croncord_remove_data=True)
    assert f"remain in {DATA}.old." in recap.output
    assert shells[0](f"ls -d {DATA}*").stdout.split() == [DATA, f"{DATA}.old"]
    assert {name for shell in shells for name in shell(f"ls -A {DATA}").stdout.split()} <= {
        "lost+found"
    }
