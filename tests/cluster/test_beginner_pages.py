"""The manual's pages for beginners, run as written against a real node."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from croncord.__main__ import main
from croncord.client import waiting
from tests.support.manual import DOCS, code_in
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.prerequisites import needs

pytestmark = [pytest.mark.cluster, needs("curl"), needs("jq")]


@pytest.fixture
def fleet(tmp_path):
    fleet = Fleet(tmp_path, 1)
    fleet.nodes[0].start()
    fleet.wait_ready()
    yield fleet
    fleet.close()


def code_of(page):
    return code_in((DOCS / page).read_text())


def follow(fleet, blocks, directory):
    """Run the blocks in one shell, which stops at the first command that fails."""
    variables = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "CRONCORD_URL": fleet.nodes[0].url,
        "CRONCORD_TOKEN": fleet.token_file.read_text().strip(),
    }
    command = ["bash", "-eo", "pipefail", "-c", "\n".join(blocks)]
    done = subprocess.run(
        command, cwd=directory, env=variables, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout + done.stderr


def wait_until_killed(node, job):
    def states():
        return [it["state"] for it in node.get(f"/api/v1/runs?job={job}")["items"]]

    wait_for(lambda: "killed" in states(), what="the killed run")


def test_first_job_and_its_schedule(fleet, tmp_path):
    status, output = follow(fleet, code_of("start/first-job.md"), tmp_path)
    assert status == 0, output
    (node,) = fleet.nodes
    assert output.count(f"hello from {node.name}\n") >= 2  # when followed, and in its logs
    assert "hello again" in node.get("/api/v1/jobs/hello")["script"]
    assert "slow killed (requested)" in output
    assert [it["name"] for it in node.get("/api/v1/deleted-jobs")["items"]] == ["slow"]

    status, output = follow(fleet, code_of("start/schedules.md"), tmp_path)
    assert status == 0, output
    assert "schedule: added 0 8 * * MON-FRI; removed 30 6 * * *" in output
    assert "Paused hello." in output
    assert not node.get("/api/v1/jobs/hello")["paused"]


def test_scripts(fleet, tmp_path):
    status, output = follow(fleet, code_of("start/scripts.md"), tmp_path)
    assert status == 0, output
    (node,) = fleet.nodes
    assert f"Checking /usr/share/doc on {node.name}\n" in output
    (path,) = re.findall(r"^/usr/local/sbin:.*\n", output, re.MULTILINE)
    assert path in (DOCS / "start/scripts.md").read_text()
    assert node.get("/api/v1/jobs/disk-usage")["script"] == (tmp_path / "disk-usage.sh").read_text()


def test_api_with_curl(fleet, tmp_path):
    *blocks, mistake = code_of("automate/curl.md")
    status, output = follow(fleet, blocks, tmp_path)
    assert status == 0, output
    assert "succeeded\nhello\n" in output
    (node,) = fleet.nodes
    assert node.get("/api/v1/jobs/backup")["script"] == (tmp_path / "backup.sh").read_text()
    wait_until_killed(node, "backup")
    status, output = follow(fleet, [blocks[0], mistake], tmp_path)
    assert status == 22
    assert "404\n" in output


def test_a_second_run_is_skipped_and_not_called_started(fleet, capsys, monkeypatch):
    (node,) = fleet.nodes
    node.post("/api/v1/jobs", {"name": "slow", "script": "sleep 600"})
    node.post("/api/v1/jobs/slow/run", {})
    wait_for(lambda: node.get("/api/v1/runs?state=running")["items"], what="the first run")
    monkeypatch.setattr(waiting, "_DECISION_SECONDS", [0.01] * 6000)  # however busy the host is
    token = fleet.token_file.read_text().strip()
    assert main(["job", "run", "slow", "--url", node.url, "--token", token]) == 0
    assert re.fullmatch(r"Run \w+ of slow was skipped: .*still active\.\n", capsys.readouterr().out)
