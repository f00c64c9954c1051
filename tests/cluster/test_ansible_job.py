"""The Ansible module `croncord_job`, run by ansible-playbook against a cluster with TLS."""

import json
import os
import runpy
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec import inspect

from croncord.domain.model import JobSpec
from tests import ROOT
from tests.support.manual import blocks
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

    def run(command, token=TOKEN, **variables):
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_PYTHON_INTERPRETER": sys.executable,
            "ANSIBLE_PIPELINING": "1",
            "CRONCORD_URL": f"https://127.0.0.1:{free_ports(1)[0]}, {node.url}/",
            "CRONCORD_TOKEN": token,
            "CRONCORD_CA_FILE": str(node.ca),
            **variables,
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

    def run(*options, check_mode=False, **variables):
        tasks = [
            {
                "croncord_job": it,
                "register": f"r{n}",
                "ignore_errors": True,
                "check_mode": check_mode,
            }
            for n, it in enumerate(options)
        ]
        content = f"{{{{ [{', '.join(task['register'] for task in tasks)}] | to_json }}}}"
        tasks.append({"copy": {"content": content, "dest": "results.json"}})
        play = {"hosts": "localhost", "gather_facts": False, "tasks": tasks}
        (tmp_path / "play.json").write_text(json.dumps([play], indent=1))
        ansible("ansible-playbook -vvv play.json", **variables)
        return json.loads((tmp_path / "results.json").read_text())

    return run


def test_the_playbook_of_the_manual_changes_nothing_on_its_second_run(node, ansible, tmp_path):
    playbook, commands = blocks("automate/job-files.md", "Jobs in Ansible")
    preview, apply = commands.splitlines()
    ansible(f"ansible-galaxy collection install {ROOT / 'deploy/ansible'}")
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


def test_the_token_comes_from_the_file_that_the_guide_exports(results, tmp_path):
    job, file = {"name": "gone", "state": "absent"}, tmp_path / "croncord-admin.token"

    def result(name):
        return results(job, CRONCORD_TOKEN="", CRONCORD_TOKEN_FILE=name)[0]

    assert f"cannot read {file} on the host" in result(file.name)["msg"]
    assert "unless CRONCORD_TOKEN or CRONCORD_TOKEN_FILE is set" in result("")["msg"]
    assert results(job, CRONCORD_TOKEN_FILE=str(file))[0]["change"] == "unchanged"
    file.write_text(f"{TOKEN}\n")
    assert result(str(file))["change"] == "unchanged"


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


def test_check_mode_assumes_that_earlier_tasks_have_run(node, results):
    node.post("/api/v1/jobs", {"name": "up", "script": "true"})
    node.post("/api/v1/jobs", {"name": "down", "script": "true", "wait_for": ["up"]})
    grants = [{"role": "operator", "tags": ["shop"], "run_as": ["*"]}]
    team = node.post("/api/v1/tokens", {"name": "shop", "grants": grants, "scopes": ["plan"]})
    waiting = {"script": "true", "tags": ["shop"], "wait_for": ["extract", "it's"]}
    new, of_team, deletion, invalid, hidden = results(
        {"name": "load", "definition": waiting | {"script": "if true; then"}},
        {"name": "load", "definition": waiting | {"after": ["x"]}, "token": team["token"]},
        {"name": "up", "state": "absent"},
        {"name": "load", "definition": waiting | {"secrets": ["DB"]}},
        {"name": "load", "definition": waiting | {"wait_for": ["up"]}, "token": team["token"]},
        check_mode=True,
    )
    assert [it["change"] for it in (new, of_team, deletion)] == ["create", "create", "delete"]
    assert "wait_for" in [it["field"] for it in new["differences"]]
    assert "Job 'extract' does not exist" in str(new["warnings"])
    assert "load: Script, line 1: syntax error" in str(new["warnings"])
    assert "job down depends on" in str(deletion["warnings"])
    assert invalid["msg"] == "secrets: no secret is named 'DB'"
    assert "does not exist, or you cannot access it" in hidden["msg"]
    real = results({"name": "load", "definition": waiting}, {"name": "up", "state": "absent"})
    assert [it["failed"] for it in real] == [True, True]


def test_text_is_converted_and_numbers_for_text_get_a_warning(node, results):
    definition = {
        "script": "true",
        "nice": "{{ '5' }}",
        "paused": "yes",
        "retries": {"count": "3", "backoff": "1.5", "delay": "10"},
        "exit_codes": {"warning": ["3"]},
        "for_each": [7, "010"],
        "rollout": {"batch": "50%"},
        "environment": {"N": "007"},
    }
    first, second, wrong = results(
        *[{"name": "typed", "definition": definition}] * 2,
        {"name": "typed", "definition": definition | {"nice": "low"}},
    )
    assert (first["changed"], second["changed"]) == (True, False)
    assert "(for_each: 7)" in str(first["warnings"])
    assert wrong["msg"].startswith("nice: must be a whole number")
    job = node.get("/api/v1/jobs/typed")
    assert (job["nice"], job["paused"], job["exit_codes"]["warning"]) == (5, True, [3])
    assert (job["retries"]["count"], job["retries"]["backoff"]) == (3, 1.5)
    assert (job["for_each"]["items"], job["environment"]) == (["7", "010"], {"N": "007"})


def test_every_number_and_boolean_field_is_converted():
    def fields(kind, path):
        match kind:
            case inspect.Metadata():
                yield from fields(kind.type, path)
            case inspect.VarTupleType():
                yield from fields(kind.item_type, path)
            case inspect.UnionType():
                for member in kind.types:
                    yield from fields(member, path)
            case inspect.StructType():
                for field in kind.fields:
                    yield from fields(field.type, f"{path}.{field.encode_name}")
            case inspect.IntType() | inspect.FloatType() | inspect.BoolType():
                if not path.endswith("_seconds"):
                    yield path[1:], type(kind).__name__.removesuffix("Type").lower()

    module = runpy.run_path(ROOT / "deploy/ansible/library/croncord_job.py")
    found = {
        name: it.__name__.removeprefix("check_type_") for name, it in module["CONVERSIONS"].items()
    }
    assert found == {"retries": "int", **dict(fields(inspect.type_info(JobSpec), ""))}


def test_the_same_task_for_several_hosts_saves_the_job_once(node, ansible):
    options = json.dumps({"name": "shared", "definition": {"script": "true"}})
    ansible(f"ansible all -i a,b,c,d -c local -M library -m croncord_job -a '{options}'")
    assert node.get("/api/v1/jobs/shared")["version"] == 1
