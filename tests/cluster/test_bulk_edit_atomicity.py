"""A bulk edit on three real members is one change, even if the leader is killed."""

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, run_cli, wait_for

pytestmark = pytest.mark.cluster

JOBS = 100
KILL_POINTS = """
import os, pathlib, signal
from croncord.__main__ import main
from croncord.raft.replica import RaftReplica

switches, propose = pathlib.Path({switches!r}), RaftReplica.propose

def die_at(point):
    if (switches / point).exists():
        (switches / point).unlink()
        os.kill(os.getpid(), signal.SIGKILL)

async def propose_or_die(self, command, **options):
    outcome = await propose(self, command, **options)
    die_at("after-" + type(command).__name__)
    return outcome

RaftReplica.propose = propose_or_die
raise SystemExit(main())
"""


def stored(node):
    return {(it["owner"], it["version"]) for it in node.get(f"/api/v1/jobs?limit={JOBS}")["items"]}


def test_a_killed_leader_leaves_all_old_or_all_new_jobs(tmp_path):
    program = ("-c", KILL_POINTS.format(switches=str(tmp_path)))
    script = "#" * 15_000  # together too large for one command, so a part is replicated first
    jobs = [{"name": f"job-{n}", "script": script, "tags": ["all"]} for n in range(JOBS)]
    edit = ("--token", TOKEN, "job", "edit", "--with-tag", "all", "--owner", "ops")
    with Fleet(tmp_path).running(program) as fleet:
        fleet.nodes[0].post("/api/v1/jobs:apply", {"jobs": jobs})
        (tmp_path / "after-StagePart").touch()
        body = {"jobs": [{"job": it["name"]} for it in jobs], "patch": {"owner": "ops"}}
        with pytest.raises(ConnectionError):
            fleet.leader().post("/api/v1/jobs:edit", body)
        wait_for(lambda: len(fleet.alive()) == 2, what="the first kill")
        assert stored(fleet.leader()) == {("", 1)}

        fleet.start_cluster()
        (tmp_path / "after-ApplyJobs").touch()
        ended = run_cli("--url", ",".join(it.url for it in fleet.leader_first()), *edit)
        wait_for(lambda: len(fleet.alive()) == 2, what="the second kill")
        assert stored(fleet.leader()) == {("ops", 2)}
        # The CLI repeats the request on another member, unless the election takes too long.
        assert f"{JOBS} updated." in ended.stderr or f"{JOBS} unknown." in ended.stderr
