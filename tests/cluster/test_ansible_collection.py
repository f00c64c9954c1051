"""The collection installs from an archive and from git, and its role turns variables into settings."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from croncord.config.loading import load_settings
from tests.support.ansible_role import PLAYBOOKS
from tests.support.manual import blocks

pytestmark = pytest.mark.cluster

CREDENTIAL = "hvs.not-for-the-log"
VARIABLES = {
    "package": "croncord_0.8.0+deb12_amd64.deb",
    "run_as": "nobody",
    "labels": {"rack": 7, "gpu": "yes"},
    "max_runs": "3",
    "run_jobs": "yes",
    "trusted_proxies": [],
    "webhook_rate_limit": 0,
    "vault_address": "https://vault.example.com:8200",
    "vault_role_id": "cron",
    "vault_secret_id": CREDENTIAL,
    "container_runtime": "podman",
    "container_volumes": ['/srv/a "b"', "/srv/in:ro"],
    "secret_commands": {"pass": "/bin/read-pass"},
    "oidc": {"issuer": "https://sso.example.com", "client_id": "cron", "group": ["ops=admin"]},
    "settings": {"output_bytes": 5000},
}
PLAY = """
- hosts: all
  gather_facts: false
  tasks:
    - import_role: {name: croncord.cluster.croncord, tasks_from: look}
    - import_role: {name: croncord.cluster.croncord, tasks_from: plan}
    - copy:
        dest: "{{ playbook_dir }}/{{ inventory_hostname }}.json"
        content: "{{ {'plan': croncord_plan, 'unit': lookup('template', unit)} | to_json }}"
      no_log: true
"""
NO_SERVICE = """#!/bin/sh
printf '%s\\n' LoadState=not-found ActiveState=inactive User= Environment=
"""


def run(directory, script, *, status=0):
    path = f"{directory}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {"PATH": path, "HOME": str(directory), "LC_ALL": "C.UTF-8"}
    environment |= {"ANSIBLE_PYTHON_INTERPRETER": sys.executable, "ANSIBLE_PIPELINING": "1"}
    done = subprocess.run(
        ["bash", "-ec", script],
        cwd=directory,
        env=environment,
        input="",
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.fixture
def checkout(tmp_path):
    shutil.copytree(PLAYBOOKS, tmp_path / "deploy/ansible", symlinks=True)
    return tmp_path


def test_it_installs_from_a_git_url(checkout):
    author = "-c user.name=test -c user.email=test@localhost"
    run(checkout, f"git init -q .; git add deploy; git {author} commit -qm collection")
    run(checkout, f"ansible-galaxy collection install 'git+file://{checkout}#/deploy/ansible'")
    shutil.rmtree(checkout / "deploy")
    listed = run(checkout, "ansible-playbook -i a, croncord.cluster.upgrade --list-tasks")
    assert "croncord.cluster.croncord : Inspect the node" in listed
    assert "definition" in run(checkout, "ansible-doc croncord.cluster.croncord_job")


def test_the_archive_has_no_credentials_and_its_role_plans_valid_settings(checkout):
    (checkout / "deploy/ansible/croncord-tls").mkdir()
    for name in ("croncord-admin.token", "croncord-tls/ca.key", "croncord-1.backup"):
        (checkout / "deploy/ansible" / name).write_text("private")
    run(checkout, blocks("operate/ansible.md", "Deploy with Ansible")[0])
    assert not re.search(r"admin\.token|ca\.key|\.backup", run(checkout, "tar tf dist/*.tar.gz"))

    (checkout / "bin").mkdir()
    (checkout / "bin/systemctl").write_text(NO_SERVICE)
    (checkout / "bin/systemctl").chmod(0o755)
    shared = {f"croncord_{name}": value for name, value in VARIABLES.items()}
    shared |= {f"croncord_{it}_dir": str(checkout / it) for it in ("config", "data", "install")}
    unit = PLAYBOOKS / "roles/croncord/templates/user.conf.j2"
    shared |= {"ansible_connection": "local", "unit": str(unit), "croncord_account": {"uid": 990}}
    hosts = {"n1": {}, "w1": {"croncord_role": "worker", "croncord_container_runtime": "none"}}
    hosts["root"] = hosts["w1"] | {"croncord_run_as": "root"}
    hosts["confined"] = hosts["root"] | {"croncord_dropped_capabilities": ["CAP_SYS_BOOT"]}
    (checkout / "hosts.json").write_text(json.dumps({"croncord": {"hosts": hosts, "vars": shared}}))
    (checkout / "play.yml").write_text(PLAY)
    assert CREDENTIAL not in run(checkout, "ansible-playbook -vvv -i hosts.json play.yml")

    member, worker, root, confined = (
        json.loads((checkout / f"{it}.json").read_text()) for it in hosts
    )
    planned = member["plan"]["node"]["settings"]
    assert (planned["run_jobs"], planned["trusted_proxies"]) == (True, None)
    assert not planned.keys() & {"role", "public_url", "password_sign_in", "vault_ca"}
    flags = planned | {"secret_file": os.devnull}
    settings = load_settings(flags, {}, None)
    assert settings.capabilities == ("containers", "vault", "secret-command:pass")
    assert (settings.labels, settings.max_runs) == ({"rack": "7", "gpu": "yes"}, 3)
    assert (settings.webhook_rate_limit, settings.output_bytes) == (0, 5000)
    assert list(settings.container_volume) == VARIABLES["container_volumes"]
    assert settings.vault_secret_id_file == checkout / "config/vault.secret-id"
    assert settings.oidc_group == ("ops=admin",)
    assert "oidc_issuer" not in worker["plan"]["node"]["settings"]
    assert "\nEnvironment=XDG_RUNTIME_DIR=/run/user/990\n" in member["unit"]
    assert ["\nNoNewPrivileges=yes\n" in it["unit"] for it in (member, worker)] == [False, True]
    assert root["unit"].split("[Service]")[1].split() == ["User=root"]
    assert "\nCapabilityBoundingSet=~CAP_SYS_BOOT\n" in confined["unit"]


@pytest.mark.parametrize("playbook", ["site", "upgrade", "backup", "remove"])
def test_a_leftover_node_role_stops_the_playbook_also_outside_the_limit(checkout, playbook):
    hosts = {"n1": {}, "w1": {"croncord_node_role": "worker"}}
    shared = {"ansible_connection": "local", "ansible_become": False, "croncord_version": "0.8.0"}
    shared |= {f"croncord_{it}_dir": str(checkout / it) for it in ("config", "data", "install")}
    (checkout / "hosts.json").write_text(json.dumps({"croncord": {"hosts": hosts, "vars": shared}}))
    command = f"ansible-playbook -i hosts.json deploy/ansible/{playbook}.yml --check --limit n1"
    output = run(checkout, command, status=2)
    assert "Rename the variable to croncord_role" in output
    assert "Inspect the node" not in output
