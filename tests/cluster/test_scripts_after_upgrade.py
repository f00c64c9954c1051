"""The results of stored scripts and crontab lines after an upgrade."""

import json

import pytest

from croncord.web.pages.jobs.url_template import script_from
from tests.support.nodes.fleet import TOKEN, Fleet, run_cli, wait_for
from tests.support.releases import release_at

pytestmark = pytest.mark.cluster

URL = "http://127.0.0.1:1/"
CALLS = {
    "url": {"call.url": URL + "?key=${KEY}"},
    "body": {"call.url": URL, "call.method": "POST", "call.body": "it's\n${KEY}"},
    "header": {"call.url": URL, "call.headers": "X-Key: ${KEY}"},
    "not-a-variable": {"call.url": URL + "?template=${OTHER}"},
}
WRITE_CALLS = f"""
import json
from croncord.web.pages.jobs.url_template import script_from
print(json.dumps({{name: script_from(it) for name, it in {CALLS!r}.items()}}))
"""
SCRIPTS = {
    "mac": "# report\recho done\r",
    "dump": "#!/bin/bash\nfalse | gzip >/dev/null",
    "checked": "#!/bin/bash\nset -o pipefail; false | gzip >/dev/null",
    "python": "#!/usr/bin/python3\nflags = other | gzip\n",
}


def test_doctor_names_falsely_successful_scripts_until_they_are_repaired(tmp_path):
    fleet, file = Fleet(tmp_path, 1), tmp_path / "script.py"
    (node,) = fleet.nodes
    node.release = release_at(5)
    file.write_text(WRITE_CALLS)
    scripts = SCRIPTS | json.loads(node.release.python(file))

    def croncord(*words):
        return run_cli("--url", node.url, "--token", TOKEN, *words)

    def named():
        checks = [
            it for it in json.loads(croncord("doctor", "--json").stdout) if it["check"] == "scripts"
        ]
        assert all(it["verdict"] == "warning" for it in checks)
        return {name for it in checks for name in it["message"].partition(":")[0].split(", ")}

    def results():
        runs = [croncord("job", "run", it, "--follow") for it in ("mac", "dump")]
        return [(it.returncode, it.stdout) for it in runs]

    with fleet:
        for name, script in scripts.items():
            node.post("/api/v1/jobs", {"name": name, "script": script, "environment": {"KEY": "1"}})
        node.stop()
        node.release = None
        fleet.start_cluster()
        assert results() == [(0, "done\n"), (0, "")]
        assert named() == {"dump", "url", "body"}

        repairs = {it: script_from(CALLS[it]) for it in ("url", "body")}
        for name, script in {"dump": SCRIPTS["checked"], **repairs}.items():
            file.write_bytes(script.encode())
            assert croncord("job", "edit", name, "--script", file).returncode == 0
        assert named() == set()
        assert results() == [(0, "done\n"), (1, "")]


def test_stored_jobs_get_the_results_of_their_work(tmp_path):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.release = release_at(7)
    scripts = {
        "steps": "echo start\nls /absent | cat\necho done\n",
        "chosen": "#!/bin/bash\nfalse\necho done\n",
        "single": "true",
    }
    lines = {
        "rotation": "ls /absent > /dev/null; echo rotated",
        "guard": "[ -f /absent ] && ls",
        "pipe": "sh -c 'exit 3' | cat",
    }

    def affected():
        done = run_cli("--url", node.url, "--token", TOKEN, "cluster", "upgrade-check", "--json")
        return {it["job"] for it in json.loads(done.stdout)}

    def result(name):
        run = fleet.wait_run(node.post(f"/api/v1/jobs/{name}/run")["id"])
        return run["reason"] or run["state"]

    with fleet:
        for name, script in scripts.items():
            node.post("/api/v1/jobs", {"name": name, "script": script})
        for name, line in lines.items():
            [item] = node.post("/api/v1/jobs:import", {"text": f"@yearly {line}\n", "file": name})[
                "items"
            ]
            node.change("PATCH", f"/api/v1/jobs/{item['job']}", {"name": name})
        assert "codes=$(" in node.get("/api/v1/jobs/pipe")["script"]
        assert affected() == {"steps", *lines}
        assert {result(it) for it in ("steps", "rotation", "guard")} == {"succeeded"}
        node.post("/api/v1/cluster/hold-level")
        node.stop()
        node.release = None
        node.start()
        fleet.wait_ready()
        assert result("steps") == "succeeded"
        assert [*map(result, lines)] == ["failed", "nothing_to_do", "failed"]

        node.post("/api/v1/cluster/release-level")
        wait_for(lambda: result("steps") == "failed", what="feature level 8")
        [last] = node.get("/api/v1/runs?job=steps&limit=1")["items"]
        assert last["error"].startswith("line 2: ls: cannot access '/absent'")
        assert result("chosen") == "succeeded"
        [plain] = node.post("/api/v1/jobs:import", {"text": "@yearly sh -c 'exit 199'\n"})["items"]
        assert result(plain["job"]) == "failed"
        assert affected() == {"steps", *lines}


def test_upgrade_check_names_the_jobs_whose_webhooks_could_override_variables(tmp_path):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.release = release_at(7)
    variables = {"environment": {"API_URL": URL}}
    jobs = {
        "open": (variables, "generic"),
        "declared": (variables | {"parameters": [{"name": "VERSION"}]}, "generic"),
        "push": (variables, "github"),
        "plain": ({}, "generic"),
        "no-webhook": (variables, ""),
    }
    with fleet:
        for name, (fields, sender) in jobs.items():
            node.post("/api/v1/jobs", {"name": name, "script": "true", **fields})
            if sender:
                node.post(f"/api/v1/jobs/{name}/addresses", {"name": "ci", "sender": sender})
        done = run_cli("--url", node.url, "--token", TOKEN, "cluster", "upgrade-check", "--json")
        assert [(it["job"], it["kind"]) for it in json.loads(done.stdout)] == [("open", "webhook")]
