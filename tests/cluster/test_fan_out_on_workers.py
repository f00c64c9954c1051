"""Fan-out with real scripts on a worker."""

import json

import pytest

from tests.cluster.test_rollouts_on_workers import add_worker, outcome
from tests.support.nodes.fleet import Fleet, wait_for

pytestmark = pytest.mark.cluster

LIST = r"""echo '::item <b>/..'; seq 200000; printf '::item $(b) c\r\n'; seq 200000; printf '::item é'"""
EACH = 'echo "::output name=$CRONCORD_ITEM"; echo "$CRONCORD_ITEM" >"$CRONCORD_FILES/out.txt"'
MERGE = 'cp "$CRONCORD_UPSTREAM_RUNS" {0}/runs; cp -r "$CRONCORD_UPSTREAM_FILES" {0}/files'


def test_items_outputs_and_artifacts_arrive_unchanged_and_secrets_do_not(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        add_worker(fleet, "w1")
        node = fleet.leader()
        for job in (
            {"name": "list", "script": LIST, "limits": {"log_bytes": 65536}},
            {"name": "each", "script": EACH, "after": ["list"], "for_each": {"from": "list"}},
            {"name": "merge", "script": MERGE.format(tmp_path), "after": ["each"]},
        ):
            node.post("/api/v1/jobs", job | {"schedule": "@manual", "target": {"nodes": ["w1"]}})
        first = node.post("/api/v1/jobs/list/run")["id"]
        assert outcome(fleet, first) == "succeeded"
        assert node.get(f"/api/v1/runs/{first}")["log"]["truncated_bytes"]
        runs = json.loads((tmp_path / "runs").read_text())
        assert [run["item"] for run in runs] == ["<b>/..", "$(b) c", "é"]
        for run in runs:
            stored = (tmp_path / "files" / run["artifacts"]["out.txt"]).read_text()
            assert run["outputs"]["name"] == stored.strip() == run["item"]
        for path in "/jobs/each", f"/runs/{runs[1]['run_id']}?members=x", f"/flows/{first}":
            assert b"&lt;b&gt;/.." in node.call("GET", path).body

        node.change("PUT", "/api/v1/secrets/KEY", {"value": "correct-horse"})
        node.change(
            "PATCH", "/api/v1/jobs/list", {"secrets": ["KEY"], "script": "echo ::item $KEY"}
        )
        leaking = fleet.wait_run(node.post("/api/v1/jobs/list/run")["id"], "failed")
        assert "an item contains a secret" in leaking["detail"]
        script = 'echo "wrong key $KEY"; seq 50; exit 1'
        node.change("PATCH", "/api/v1/jobs/list", {"script": script})
        failed = fleet.wait_run(node.post("/api/v1/jobs/list/run")["id"], "failed")
        assert (failed["node"], failed["error"]) == ("w1", "wrong key ***")
        assert failed["execution"]["interpreter"] == "/bin/bash"

        draft = {"script": "echo $CRONCORD_ITEM", "for_each": ["eu", "us"]}
        tried = fleet.wait_run(node.post("/api/v1/jobs:try", draft)["id"], "succeeded")
        assert tried["excerpt"].strip() == "eu"


def test_a_worker_masks_the_credentials_that_each_upstream_member_puts_into_an_item(tmp_path):
    source = {
        "name": "list",
        "script": 'echo "::item $CRONCORD_ITEM:$(printenv PASSWORD_$CRONCORD_ITEM)"',
        "environment": {"PASSWORD_a": "Aa7hunter2Wx", "PASSWORD_b": "Bb7hunter2Wx"},
        "for_each": {"items": ["a", "b"]},
        "target": {"nodes": ["n1"]},
    }
    each = {
        "name": "each",
        "script": 'echo "${CRONCORD_ITEM#*:}"; test ${#CRONCORD_ITEM} = 14',
        "after": ["list"],
        "for_each": {"from": "list"},
        "target": {"nodes": ["w1"]},
    }
    last = {"name": "last", "script": 'echo "${CRONCORD_UPSTREAM_ITEM#*:}"', "after": ["each"]}
    with Fleet(tmp_path, 1) as fleet:
        add_worker(fleet, "w1")
        node = fleet.leader()
        for job in source, each, last:
            node.post("/api/v1/jobs", job)
        node.post("/api/v1/jobs/list/run")

        def succeeded(job):
            return node.get(f"/api/v1/runs?job={job}&state=succeeded")["items"]

        runs = [*wait_for(lambda: succeeded("last")), *succeeded("each")]
        logs = [node.call("GET", f"/api/v1/runs/{it['id']}/log").body for it in runs]
        assert logs == [b"***\n"] * 3
