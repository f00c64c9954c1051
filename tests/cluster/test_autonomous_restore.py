"""Autonomous jobs of a member and a surviving worker, after a restore and after a recovery."""

from functools import partial

import pytest

from tests.cluster.test_discovery import give_samples, movable_entry, worker_of
from tests.support.nodes.fleet import TOKEN, Fleet, run_cli, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.full]


def cli(member, *words):
    done = run_cli(*words, "--url", member.url, "--token", TOKEN)
    assert done.returncode == 0, done.stderr


def starts(node):
    file = node.fleet.directory / f"{node.name}.starts"
    return file.read_text().split() if file.exists() else []


def every_second(node):
    script = f"echo $CRONCORD_NOMINAL_TIME >>{node.fleet.directory}/{node.name}.starts"
    return "--schedule", "@every 1s", "--command", script, "--node", node.name


def runs(member, job):
    return member.get(f"/api/v1/runs?job={job}&limit=500")["items"]


def wait_for_start(node):
    count = len(starts(node))
    wait_for(lambda: len(starts(node)) > count + 1, what=f"starts on {node.name}")
    assert len(found := starts(node)) == len(set(found))


def wait_for_success(member, job):
    def successes():
        return {it["id"] for it in runs(member, job) if it["state"] == "succeeded"}

    before = successes()
    wait_for(lambda: successes() - before, what=f"a result of {job}")


@pytest.mark.parametrize("options", [[], ["--catch-up"]])
def test_a_restored_member_resumes_and_a_workers_job_waits_for_its_reclaim(tmp_path, options):
    fleet, backup = Fleet(tmp_path, 1), str(tmp_path / "backup")
    give_samples(member := fleet["n1"])
    with fleet:
        (worker := worker_of(member, "w1")).start()
        cli(member, "discover", "adopt", movable_entry(member, "n1")["id"], "--yes")
        adopted = movable_entry(member, "n1")["job"]
        cli(member, "job", "edit", adopted, *every_second(member))
        cli(member, "job", "create", "far", "--autonomous", *every_second(worker))
        wait_for_success(member, "far")
        cli(member, "cluster", "backup", backup)
        member.stop()
        wait_for_start(worker)
        worker.stop()

        place = "--data-dir", str(member.data_dir), "--replace-data"
        done = run_cli("cluster", "restore", backup, *place, *options)
        assert "job reclaim" in done.stderr
        member.start()
        fleet.wait_ready()

        wait_for_start(member)
        wait_for_success(member, adopted)
        job = member.get(f"/api/v1/jobs/{adopted}")
        assert (job["autonomous"], job.get("unconfirmed_nodes", [])) == (True, [])
        assert member.get("/api/v1/jobs/far")["unconfirmed_nodes"] == ["w1"]
        assert "restored" not in {
            it["reason"] for it in runs(member, "far") if it["state"] != "lost"
        }
        cli(member, "job", "edit", "far", "--node", "n1")
        cli(member, "job", "reclaim", "far", "--yes")
        wait_for_start(worker)  # the script is the same


def test_a_recovery_keeps_the_runs_of_the_survivors(tmp_path):
    with Fleet(tmp_path, 2) as fleet:
        member, lost = fleet.nodes
        (worker := worker_of(member, "w1")).start()
        for node in (member, lost, worker):
            cli(member, "job", "create", node.name, "--autonomous", *every_second(node))
            wait_for_success(member, node.name)
        lost.kill()
        wait_for_start(member)
        member.stop()
        run_cli("cluster", "recover", "--data-dir", str(member.data_dir), "--yes")
        member.start()
        wait_for(member.is_ready, what="the recovered member")

        def are_recorded(node, times):
            found = (it for it in runs(member, node.name) if it["state"] == "succeeded")
            return {it[:19] for it in times} <= {it["nominal_time"][:19] for it in found}

        for node in (member, worker):
            wait_for_start(node)
            wait_for(partial(are_recorded, node, starts(node)), what=f"the results of {node.name}")
        assert [it["name"] for it in member.get("/api/v1/nodes")["awaited"]] == [lost.name]
        cli(member, "job", "edit", lost.name, "--node", member.name)
        wait_for_start(lost)
