"""The Ansible role's variables for container jobs and external secrets, run by ansible-playbook."""

import json
import os
import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from croncord.config.loading import load_settings

DEPLOY = Path(__file__).parents[3] / "deploy"
ROLE = DEPLOY / "ansible/roles/croncord"
CREDENTIAL = "hvs.not-for-the-log"
VAULT = {"vault_address": "https://vault.example.com:8200"}
TOKEN = VAULT | {"vault_token": CREDENTIAL}
EVERYTHING = VAULT | {
    "vault_role_id": "cron",
    "vault_secret_id": CREDENTIAL,
    "vault_namespace": "admin/shop",
    "vault_ca_cert": "-----BEGIN CERTIFICATE-----\n",
    "container_runtime": "podman",
    "container_volumes": ['/srv/a "b"', "/srv/in:ro"],
    "secret_commands": {"pass": "/bin/read-pass"},
}
VALID = {
    "unset": {},
    "everything": EVERYTHING,
    "old_wheel": EVERYTHING | {"wanted_release": "0.3.0-1a2b3c4d"},
    "old_package": EVERYTHING | {"wanted_release": "croncord_0.3.0+deb12_amd64.deb"},
    "docker": TOKEN | {"container_runtime": "docker", "wanted_release": "croncord=0.30.0"},
    "agent": {"vault_address": "http://127.0.0.1:8100", "vault_token_file": "/run/agent/token"},
}
INVALID = {
    "volume": ({"container_volumes": ["/srv/in:/in"]}, "absolute host paths"),
    "command": ({"secret_commands": {"pass": "read-pass"}}, "to absolute paths"),
    "no_address": ({"vault_token": CREDENTIAL}, "must be an HTTPS URL"),
    "http": (TOKEN | {"vault_address": "http://vault.example.com"}, "must be an HTTPS URL"),
    "no_secret_id": (VAULT | {"vault_role_id": "cron"}, "one login method"),
    "two_logins": (EVERYTHING | TOKEN, "one login method"),
    "relative": (VAULT | {"vault_token_file": "token"}, "must be absolute paths"),
    "ca_path": (TOKEN | {"vault_ca_cert": "/etc/ca.pem"}, "not a path"),
}
PLAYBOOK = """
- hosts: all
  gather_facts: false
  tasks:
    - import_role: {name: croncord, tasks_from: check_job_settings}
    - debug:
        msg:
          config: "{{ lookup('template', templates ~ '/croncord.toml.j2') }}"
          unit: "{{ lookup('template', templates ~ '/croncord.service.j2') }}"
"""


@pytest.fixture(scope="module")
def output(tmp_path_factory):
    """The output of one play that has a host for each case."""
    directory = tmp_path_factory.mktemp("role")
    cases = VALID | {name: variables for name, (variables, _) in INVALID.items()}
    hosts = {name: {f"croncord_{k}": v for k, v in case.items()} for name, case in cases.items()}
    shared = {
        "ansible_connection": "local",
        "templates": str(ROLE / "templates"),
        "croncord_name": "n1",
        "croncord_address": "127.0.0.1",
        "croncord_run_as": "croncord",
        "croncord_user": {"uid": 990},
        "croncord_wanted_release": "0.4.0-1a2b3c4d",
    }
    (directory / "hosts.yml").write_text(yaml.safe_dump({"all": {"hosts": hosts, "vars": shared}}))
    (directory / "play.yml").write_text(PLAYBOOK)
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "-v", "-i", "hosts.yml", "play.yml"],
        cwd=directory,
        env={
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_ROLES_PATH": str(ROLE.parent),
        },
        input="",
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


def files_of(host, output):
    found = re.search(rf"(?ms)^ok: \[{host}\] => (\{{\n.*?^\}})", output)
    assert found, output
    return json.loads(found[1])["msg"]


def settings_of(text, directory):
    (directory / "croncord.toml").write_text(text)
    return load_settings({}, {}, directory / "croncord.toml")


@pytest.mark.heavy
@pytest.mark.heavy
@pytest.mark.heavy
class TestPlay:
    def test_node_reads_the_rendered_settings(self, output, tmp_path):
        settings = settings_of(files_of("everything", output)["config"], tmp_path)
        assert settings.capabilities == ("containers", "vault", "secret-command:pass")
        assert list(settings.container_volume) == EVERYTHING["container_volumes"]
        assert settings.secret_commands == EVERYTHING["secret_commands"]
        assert (settings.vault_role_id, settings.vault_namespace) == ("cron", "admin/shop")
        assert settings.vault_secret_id_file == Path("/etc/croncord/vault.secret-id")
        assert settings.vault_ca == Path("/etc/croncord/vault-ca.pem")

    def test_token_file_is_the_roles_or_the_given_one(self, output, tmp_path):
        for host, path in (("docker", "/etc/croncord/vault.token"), ("agent", "/run/agent/token")):
            settings = settings_of(files_of(host, output)["config"], tmp_path)
            assert settings.vault_token_file == Path(path)

    def test_defaults_and_older_releases_get_no_new_settings(self, output):
        unset = files_of("unset", output)
        assert not re.search("container|vault|secret_command|user@|docker", str(unset))
        assert files_of("old_wheel", output) == files_of("old_package", output) == unset

    def test_only_rootless_podman_relaxes_the_unit(self, output):
        rootless = files_of("everything", output)["unit"]
        assert "\nAfter=user@990.service\n" in rootless
        assert "\nEnvironment=XDG_RUNTIME_DIR=/run/user/990\n" in rootless
        assert not re.search("\n(NoNew|Capability|Restrict|Lock|Protect(?!System))", rootless)
        for host in ("unset", "docker", "agent"):
            assert "\nNoNewPrivileges=yes\n" in files_of(host, output)["unit"]

    def test_invalid_variables_fail_with_their_cause(self, output):
        for host, (_, message) in INVALID.items():
            assert re.search(rf"fatal: \[{host}\].*{message}", output), (host, output)

    def test_credential_is_not_in_the_output_or_the_configuration(self, output):
        assert CREDENTIAL not in output


@pytest.mark.parametrize(
    ("table", "expected"),
    [
        ("", "100000-165535"),
        ("bob:165536:65536\nann:100000:65536\n", "231072-296607"),
        ("ann:165535:10\nroot:1000000:1000000000\n", "165545-231080"),
        ("#croncord:100000:65536\ncroncord2:165536:65536\n", "100000-165535"),
        ("croncord:300000:65536\n", ""),
        ("990:300000:65536\n", ""),
    ],
)
def test_subordinate_ids_are_assigned_once_without_overlap(table, expected):
    plugin = runpy.run_path(str(ROLE / "filter_plugins/croncord_subordinate_ids.py"))
    assert plugin["new_id_range"](table, "croncord", 990) == expected


def test_examples_in_the_packaged_configuration_are_valid(tmp_path):
    text = (DEPLOY / "packages/croncord.toml").read_text()
    enabled = re.sub(r"(?m)^# (?=(container_\w+|vault_\w+|secret_command) =)", "", text)
    assert settings_of(enabled, tmp_path).capabilities == (
        "containers",
        "vault",
        "secret-command:pass",
    )
