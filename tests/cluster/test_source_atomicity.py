"""A commit of 1,000 jobs on three real members is one change, even if the leader is killed."""

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import STEADY, tuned
from tests.support.servers.git_servers import Repository, sshd

pytestmark = pytest.mark.cluster

JOBS = 1000
SHOP = "/api/v1/sources/shop"
KILL_POINTS = """
import os, pathlib, signal
from croncord.features.sources.sync import SourceSync
from croncord.raft.replica import RaftReplica

switches, propose, poll = pathlib.Path({switches!r}), RaftReplica.propose, SourceSync.poll

def die_at(point):
    if (switches / point).exists():
        (switches / point).rename(switches / "no-polls")
        os.kill(os.getpid(), signal.SIGKILL)

async def propose_or_die(self, command, **options):
    die_at("before-" + type(command).__name__)
    outcome = await propose(self, command, **options)
    if outcome.refusal is None:
        die_at("after-" + type(command).__name__)
    return outcome

async def poll_if_allowed(self, name):
    if not (switches / "no-polls").exists():
        await poll(self, name)

RaftReplica.propose, SourceSync.poll = propose_or_die, poll_if_allowed
"""
"""Kills the node at the point that a file names, and stops all polls so that the test can see what is left."""


def files(edition, encode=str.encode):
    """Return job files whose scripts are large enough to be replicated in parts."""
    jobs = "".join(
        f'[[jobs]]\nname = "job-{n}"\ndescription = "{edition}"\nscript_file = "work.sh"\n'
        for n in range(JOBS)
    )
    script = f"# {'größe ' * 300}\necho {edition}\n"
    return {"jobs/all.toml": encode(jobs), "jobs/work.sh": encode(script)}


def as_on_windows(text):
    return text.replace("\n", "\r\n").encode("utf-8-sig")


def stored(node):
    """Return the applied commit, and the one edition and version that all jobs must have."""
    jobs = node.get(f"/api/v1/jobs?limit={JOBS}")["items"]
    assert len(jobs) == JOBS
    [(edition, version, _)] = {(it["description"], it["version"], it["updated_at"]) for it in jobs}
    return node.get(SHOP)["commit"], edition, version


def wait_for_commit(fleet, commit):
    def is_applied():
        answers = (node.call("GET", SHOP).json() for node in fleet.alive())
        return all(it.get("commit") == commit for it in answers)

    wait_for(is_applied, what=f"commit {commit}")


@pytest.mark.parametrize("protocol", ["ssh", pytest.param("file", marks=pytest.mark.slow)])
def test_a_killed_sync_leaves_all_old_or_all_new_jobs(tmp_path, protocol):
    repository = Repository(tmp_path / "shop")
    program = ("-c", KILL_POINTS.format(switches=str(tmp_path)) + tuned(STEADY)[1])
    with sshd(tmp_path / "ssh") as server, Fleet(tmp_path).running(program) as fleet:
        settings = {"repository": repository.url, "path": "jobs", "every_seconds": 1}
        if protocol == "ssh":
            settings |= {"repository": server.url(repository), **server.credentials}
        new = (repository.commit(files("first")), "first", 1)
        fleet.nodes[0].change("PUT", SHOP, settings)
        wait_for_commit(fleet, new[0])
        for point in ("after-StagePart", "before-ApplySource", "after-ApplySource"):
            # The leader has passed all points once its sync has ended.
            fleet.leader().post(f"{SHOP}/sync")
            (tmp_path / point).touch()
            old, new = new, (repository.commit(files(point)), point, new[2] + 1)
            wait_for(lambda: len(fleet.alive()) == 2, what="the kill")
            fleet.leader()
            fleet.start_cluster()
            expected = new if point == "after-ApplySource" else old
            assert [stored(node) for node in fleet.nodes] == [expected] * 3

            (tmp_path / "no-polls").unlink()
            wait_for_commit(fleet, new[0])
            assert [stored(node) for node in fleet.nodes] == [new] * 3

        resaved = repository.commit(files(new[1], as_on_windows))
        wait_for_commit(fleet, resaved)
        assert stored(fleet.leader()) == (resaved, *new[1:])
