"""The CLI and a node of different releases, as during an upgrade."""

import subprocess
import sys

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, run_cli
from tests.support.releases import releases

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_jobs_are_made_exported_and_applied_as_before(tmp_path, release):
    with Fleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        token = fleet.token_file.read_text().strip()
        environment = release.environment() | {"CRONCORD_URL": node.url, "CRONCORD_TOKEN": token}

        def croncord(*words):
            command = [sys.executable, "-m", "croncord", *words]
            ended = subprocess.run(
                command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
            )
            assert ended.returncode == 0, ended.stderr
            return ended.stdout

        script, jobs = tmp_path / "script", tmp_path / "jobs.toml"
        script.write_text("echo done; exit ${STATUS:-0}\n")
        croncord("job", "create", "backup", "--schedule", "0 2 * * *", "--script", str(script))
        failing = node.post("/api/v1/jobs/backup/run", {"environment": {"STATUS": "1"}})
        assert fleet.wait_run(failing["id"])["state"] == "failed"  # adds to the job's status
        jobs.write_text(croncord("job", "export", "backup").replace("0 2 * * *", "0 3 * * *"))
        croncord("job", "apply", "-f", str(jobs), "--yes")
        assert "0 3 * * *" in croncord("job", "show", "backup")
        assert "done" in croncord("job", "run", "backup", "--follow")


@pytest.mark.parametrize("level", [3, 4])
def test_the_current_cli_edits_many_jobs_on_an_older_node(tmp_path, level):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.release = next(it for it in releases() if it.level == level)
    with fleet:
        for name in "ab":
            node.post("/api/v1/jobs", {"name": name, "script": "true"})
        edit = ("job", "edit", "a", "b", "--add-tag", "new")
        ended = run_cli("--url", node.url, "--token", TOKEN, *edit)
        assert ended.returncode == 0, ended.stdout + ended.stderr
        assert "saved one at a time, because the node runs an older release" in ended.stderr
        assert [it["tags"] for it in node.get("/api/v1/jobs")["items"]] == [["new"]] * 2


def test_the_current_cli_works_with_a_node_of_release_0_3(tmp_path):
    fleet, jobs = Fleet(tmp_path, 1), tmp_path / "jobs.toml"
    (node,) = fleet.nodes
    node.release = next(it for it in releases() if it.level == 3)
    jobs.write_text('[[jobs]]\nname = "backup"\nscript = "echo done"\ntimeout = "10m"\n')

    def croncord(*words):
        return run_cli("--url", node.url, "--token", TOKEN, *words)

    with fleet:
        assert "not atomic" in croncord("job", "apply", "-f", jobs).stderr
        assert node.get("/api/v1/jobs/backup")["timeout_seconds"] == 600
        fleet.wait_run(node.post("/api/v1/jobs/backup/run")["id"])
        assert croncord("run", "logs", "backup").stdout == "done\n"
        assert "older release" in croncord("failure", "list").stderr
