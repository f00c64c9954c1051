"""The Ansible module `croncord_job`, run by ansible-playbook against a cluster with TLS."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.nodes.fleet import HANG_SECONDS, TOKEN, free_ports
from tests.support.nodes.tls_fleet import TlsFleet
from tests.support.nodes.tuned_nodes import STEADY, tuned

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with TlsFleet(tmp_path_factory.mktemp("ansible")).running(tuned(STEADY)) as fleet:
        yield fleet.followers()[0]


@pytest.fixture
def ansible(node, tmp_path):
    shutil.copytree(ROOT / "deploy/ansible/library", tmp_path / "library")
    (tmp_path / ".netrc").touch(0o600)
    (tmp_path / ".netrc").write_text("default login other password other\n")

    def run(command, token=TOKEN):
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_PYTHON_INTERPRETER": sys.executable,
            "ANSIBLE_PIPELINING": "1",
            "CRONCORD_URL": f"https://127.0.0.1:{free_ports(1)[0]}, {node.url}/",
            "CRONCORD_TOKEN": token,
            "CRONCORD_CA_FILE": str(node.ca),
        }
        done = subprocess.run(
            shlex.split(command),
            cwd=tmp_path,
            env=environment,
            input="",
            capture_output=True,
            text=True,
            timeout=4 * HANG_SECONDS,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert token not in done.stdout + done.stderr
        return done.stdout

    return run


@pytest.fixture
def results(ansible, tmp_path):
    """Run the module once for each set of options, and return its results."""

    def run(*options):
        tasks = [
            {"croncord_job": it, "register": f"r{n}", "ignore_errors": True}
            for n, it in enumerate(options)
        ]
        content = f"{{{{ [{', '.join(task['register'] for task in tasks)}] | to_json }}}}"
        tasks.append({"copy": {"content": content, "dest": "results.json"}})
        play = {"hosts": "localhost", "gather_facts": False, "tasks": tasks}
        (tmp_path / "play.json").write_text(json.dumps([play], indent=1))
        ansible("ansible-playbook -vvv play.json")
        return json.loads((tmp_path / "results.json").read_text())

    return run


def test_the_playbook_of_the_manual_changes_nothing_on_its_second_run(node, ansible, tmp_path):
    page = (ROOT / "docs/ansible-jobs.md").read_text()
    playbook, commands = re.findall(r"```\w*\n(.*?)```", page, re.DOTALL)
    preview, apply = commands.splitlines()
    (tmp_path / "jobs.yml").write_text(playbook)
    (tmp_path / "backup.sh").write_bytes('echo "Größe ${#1} {{x}}"\r\necho old\r\n'.encode())
    node.post("/api/v1/jobs", {"name": "old-report", "script": "true"})
    planner = node.post("/api/v1/tokens", {"name": "pr", "role": "operator", "scopes": ["plan"]})

    shown = ansible(preview, planner["token"])
    assert "changed=2" in shown
    assert '+timezone: "Europe/Berlin"' in shown
    assert "delete job old-report" in shown
    assert node.call("GET", "/api/v1/jobs/backup").status == 404

    assert "changed=2" in ansible(apply)
    assert node.call("GET", "/api/v1/jobs/old-report").status == 404
    run = node.fleet.wait_run(node.post("/api/v1/jobs/backup/run")["id"], "succeeded")
    assert "Größe 0 {{x}}\nold\n" in node.call("GET", f"/api/v1/runs/{run['id']}/log").body.decode()

    node.post("/api/v1/jobs/backup/pause")
    assert "changed=0" in ansible(apply)
    job = node.get("/api/v1/jobs/backup")
    assert (job["version"], job["paused"]) == (1, True)

    (tmp_path / "backup.sh").write_text("echo new\n")
    shown = ansible(preview).splitlines()
    assert {"-echo old", "+echo new"} <= set(shown)
    assert node.get("/api/v1/jobs/backup")["version"] == 1


def test_a_rename_keeps_the_job_and_only_an_explicit_value_resumes_it(node, results):
    old = node.post("/api/v1/jobs", {"name": "before", "script": "true", "paused": True})
    renamed = {"name": "after", "definition": {"script": "true", "renamed_from": "before"}}
    resumed = {"name": "after", "definition": {"script": "true", "paused": False}}
    assert [it["differences"] for it in results(renamed, renamed, resumed)] == [
        [{"field": "name", "before": "before", "after": "after"}],
        [],
        [{"field": "paused", "before": True, "after": False}],
    ]
    job = node.get("/api/v1/jobs/after")
    assert (job["id"], job["paused"]) == (old["id"], False)


def test_each_failure_names_its_cause_and_changes_nothing(node, results):
    planner = node.post("/api/v1/tokens", {"name": "ci", "role": "operator", "scopes": ["plan"]})
    cases = {
        "secrets: no secret is named 'DB'": {"definition": {"script": "true", "secrets": ["DB"]}},
        "use `renamed_from`": {"definition": {"script": "true", "name": "other"}},
        "the `file` lookup": {"definition": {"script_file": "a.sh"}},
        "requires the edit scope": {"token": planner["token"] + "\n"},
        "must start with https://": {"url": "127.0.0.1"},
        "check `ca`": {"url": node.url, "ca": ""},
        "Connection refused": {"url": f"http://127.0.0.1:{free_ports(1)[0]}", "timeout": 0},
    }
    valid = {"name": "refused", "definition": {"script": "true"}}
    for cause, result in zip(cases, results(*(valid | it for it in cases.values())), strict=True):
        assert (result["failed"], result["changed"]) == (True, False)
        assert cause in result["msg"]
    assert node.call("GET", "/api/v1/jobs/refused").status == 404


def test_the_same_task_for_several_hosts_saves_the_job_once(node, ansible):
    options = json.dumps({"name": "shared", "definition": {"script": "true"}})
    ansible(f"ansible all -i a,b,c,d -c local -M library -m croncord_job -a '{options}'")
    assert node.get("/api/v1/jobs/shared")["version"] == 1
