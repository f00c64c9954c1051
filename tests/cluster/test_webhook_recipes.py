"""The shell recipes of the guide and the reference for webhooks, run as written against real nodes."""

import hashlib
import hmac
import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest

from tests import ROOT
from tests.support.nodes.fleet import HANG_SECONDS, wait_for
from tests.support.script_probes import Gate

pytestmark = pytest.mark.cluster

GUIDE = "".join((ROOT / f"docs/{it}/webhooks.md").read_text() for it in ("automate", "reference"))
WITH_CURL, WITH_JQ = re.findall(r"^```sh\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
recipes = pytest.mark.parametrize("recipe", [WITH_CURL, WITH_JQ], ids=["curl", "jq"])
VERSION = "1.4.2+build5"


class Pipeline:
    """A job with a webhook, and a CI system that calls it."""

    def __init__(self, fleet, directory):
        self.node, self.directory, self.name = fleet.nodes[0], directory, directory.name
        self.work = directory / "work"

    def job(self, script="true", webhook=None, **fields):
        script = f'echo "$VERSION" >> {self.work}\n{script}'
        job = {"name": self.name, "script": script, "parameters": [{"name": "VERSION"}]}
        self.node.post("/api/v1/jobs", job | fields)
        path = f"/api/v1/jobs/{self.name}/addresses"
        self.made = self.node.post(path, {"name": "ci"} | (webhook or {}))

    def run(self, recipe, version=VERSION):
        variables = {"START_URL": self.made["url"], "VERSION": version, "no_proxy": "*"}
        return subprocess.run(
            ["/bin/sh", "-c", recipe],
            env=os.environ | variables,
            cwd=self.directory,
            capture_output=True,
            text=True,
            timeout=HANG_SECONDS,
            check=False,
        )

    def done(self):
        return self.work.read_text().splitlines() if self.work.exists() else []


@pytest.fixture
def pipeline(fleet, tmp_path_factory):
    return Pipeline(fleet, tmp_path_factory.mktemp("deploy"))


@recipes
def test_deploying_to_test_and_then_to_production_runs_both(pipeline, recipe):
    pipeline.job('echo "::output url=https://shop.example/$VERSION"')
    for version in (VERSION, "prod"):
        result = pipeline.run(recipe, version)
        assert result.returncode == 0, result.stderr
        assert f"https://shop.example/{version}" in result.stdout
    assert pipeline.done() == [VERSION, "prod"]


@recipes
def test_failed_job_fails_the_pipeline_whatever_its_outputs_say(pipeline, recipe):
    pipeline.job('echo "::output state=succeeded"; exit 1')
    assert pipeline.run(recipe).returncode != 0
    assert pipeline.done() == [VERSION]


@recipes
def test_failure_on_the_last_node_fails_the_pipeline(pipeline, recipe):
    pipeline.job('[ "$CRONCORD_NODE" != n3 ]', target={"every_node": True})
    result = pipeline.run(recipe)
    assert result.returncode != 0
    assert "failed on 1 of 3 nodes" in result.stdout


@recipes
def test_rejected_request_fails_the_pipeline_with_the_reason(pipeline, recipe):
    pipeline.job(paused=True, webhook={"respect_pauses": True})
    result = pipeline.run(recipe)
    assert result.returncode != 0
    assert "paused" in result.stdout


@pytest.mark.parametrize(
    ("recipe", "logged"),
    [(WITH_CURL, r"POST /api/v1/start/\S* 504"), (WITH_JQ, r"GET /api/v1/started/\S* 202")],
    ids=["curl", "jq"],
)
def test_pipeline_outlasts_a_wait_and_starts_one_run(pipeline, recipe, logged):
    gate = Gate(pipeline.directory / "gate")
    pipeline.job(gate.wait)
    with ThreadPoolExecutor() as pool:
        result = pool.submit(pipeline.run, recipe.replace("wait=50", "wait=1"))
        try:
            wait_for(lambda: re.search(logged, pipeline.node.log.read_text()), what="a poll")
        finally:
            gate.open()
    assert result.result().returncode == 0
    assert pipeline.done() == [VERSION]


def test_failed_downstream_job_fails_the_pipeline_that_waits_for_the_workflow(pipeline):
    pipeline.job()
    smoke = {"name": "smoke", "script": "false", "after": [{"job": pipeline.name}]}
    pipeline.node.post("/api/v1/jobs", smoke)
    result = pipeline.run(WITH_CURL.replace("wait=50", "wait=50&workflow=true"))
    assert result.returncode != 0
    assert json.loads(result.stdout)["steps"][-1] == {"job": "smoke", "state": "failed"}


def test_single_commands_of_the_guide_are_accepted(pipeline):
    parameters = [{"name": "VERSION", "default": "none"}, {"name": "REPORT", "kind": "file"}]
    pipeline.job(parameters=parameters)
    (pipeline.directory / "report.csv").write_text("a,b\n")
    commands = re.findall(r"^curl .*[^\\]$", GUIDE, re.MULTILINE)
    for command in commands:
        assert "--max-time" in command
        assert pipeline.run(command).returncode == 0, command
    wait_for(lambda: len(pipeline.done()) == len(commands), what="all runs")
    assert sorted(pipeline.done()) == [VERSION] * 3 + ["none"] * 2


def test_pushes_queue_and_a_redelivery_to_another_node_starts_nothing(pipeline, fleet):
    gate = Gate(pipeline.directory / "gate")
    script = f'{gate.wait}; echo "::output got=$WEBHOOK_BRANCH $(jq -r .after "$WEBHOOK_PAYLOAD")"'
    parameters = [{"name": "WEBHOOK_PAYLOAD", "kind": "file"}]
    pipeline.job(script, {"sender": "github"}, parameters=parameters)

    def deliver(node, commit):
        body = json.dumps({"ref": "refs/heads/$(id)", "after": commit}).encode()
        signature = hmac.new(pipeline.made["secret"].encode(), body, hashlib.sha256).hexdigest()
        headers = {
            "X_GitHub_Event": "push",
            "X_GitHub_Delivery": commit,
            "X_Hub_Signature_256": f"sha256={signature}",
        }
        return node.call("POST", urlsplit(pipeline.made["url"]).path, body, **headers).json()["run"]

    first, second, again = map(deliver, fleet.nodes, ("c1", "c2", "c1"))
    gate.open()
    assert again == first
    for run, commit in ((first, "c1"), (second, "c2")):
        assert fleet.wait_run(run)["messages"]["outputs"] == {"got": f"$(id) {commit}"}
    assert len(pipeline.done()) == 2
