"""The shell recipes of docs/automate/heartbeats.md, run as written against real nodes."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.nodes.fleet import HANG_SECONDS, TOKEN, Fleet, wait_for
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

GUIDE = (ROOT / "docs/automate/heartbeats.md").read_text()
(SETUP,) = re.findall(r"^```\n(croncord job create .*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
ONE_LINE, WRAPPER = re.findall(r"^```sh\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)


def shell(script, **variables):
    """Run a recipe with this checkout's `croncord` command."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return subprocess.run(
        ["/bin/sh", "-c", script],
        env={**os.environ, "PATH": path, "no_proxy": "*", **variables},
        capture_output=True,
        text=True,
        timeout=HANG_SECONDS,
        check=False,
    )


def with_job(recipe, directory, script):
    job = directory / "dump.sh"
    job.write_text(f"#!/bin/sh\n{script}\n")
    job.chmod(0o700)
    return recipe.replace("/opt/dump.sh", str(job))


def runs_of(node):
    return node.get("/api/v1/runs?job=dump")["items"]


def test_every_documented_ping_has_a_timeout():
    page = (ROOT / "croncord/features/webhooks/templates/webhooks.html").read_text()
    commands = re.findall(r"curl [^;\n]*\$PING_URL", GUIDE + page)
    assert commands
    assert all("--max-time" in command for command in commands)


def test_the_recipes_report_results_logs_and_timeouts(tmp_path):
    with Fleet(tmp_path) as fleet, http_sink() as sink:
        leader, receiver, _ = fleet.leader_first()
        channel = {"kind": "webhook", "url": sink.url}
        leader.change("PUT", "/api/v1/notifications/channels/ops", channel)
        leader.change("PUT", "/api/v1/notifications/settings", {"channels": ["ops"]})
        created = shell(SETUP, CRONCORD_URL=receiver.url, CRONCORD_TOKEN=TOKEN)
        url, _ = re.findall(r"^  (http://\S+/ping/\S+)$", created.stdout, re.MULTILINE)

        shell(with_job(ONE_LINE, tmp_path, "exit 0"), PING_URL=url)
        assert [run["state"] for run in runs_of(leader)] == ["succeeded"]

        failing = with_job(WRAPPER, tmp_path, "seq 5000; echo 'disk full' >&2; exit 3")
        done = shell(failing, PING_URL=url)
        assert (done.returncode, done.stdout, done.stderr) == (3, "", "")
        run = runs_of(leader)[0]
        assert (run["state"], run["exit_code"]) == ("failed", 3)
        assert run["duration_ms"] is not None
        assert wait_for(sink.payloads)[0]["run"]["excerpt"].endswith("5000\ndisk full")
        page = f"/api/v1/runs/{run['id']}"
        wait_for(lambda: len(leader.get(page)["log"]["copies"]) == 3, what="three copies")

        shell(with_job(WRAPPER, tmp_path, "kill -9 $PPID"), PING_URL=url, TMPDIR=str(tmp_path))
        receiver.kill()
        expected = "".join(f"{number}\n" for number in range(1, 5001)) + "disk full\n"
        for node in fleet.alive():
            assert node.call("GET", f"{page}/log").body.decode() == expected
        leader.change("PATCH", "/api/v1/jobs/dump", {"timeout_seconds": 1})
        wait_for(lambda: "timed_out" in [it["run"]["state"] for it in sink.payloads() if it["run"]])
        assert [run["state"] for run in runs_of(leader)] == ["timed_out", "failed", "succeeded"]


def test_the_wrapper_runs_the_job_when_the_node_does_not_respond(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}/api/v1/ping/job/key"
        recipe = WRAPPER.replace("--max-time 10", "--max-time 0.1").replace(
            "--retry 3", "--retry 0"
        )
        assert shell(with_job(recipe, tmp_path, "exit 7"), PING_URL=url).returncode == 7
