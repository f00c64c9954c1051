"""The Ansible playbooks work from a copy of their directory, without the rest of the repository."""

import yaml

from tests import ROOT

PLAYBOOKS = ROOT / "deploy" / "ansible"
SIGNING = PLAYBOOKS / "roles/croncord/module_utils/croncord_signing.py"
AUTHORITY = ROOT / "croncord" / "tls" / "authority.py"


def test_no_file_is_a_link_that_a_copy_would_lose():
    assert [path for path in PLAYBOOKS.rglob("*") if path.is_symlink()] == []


def test_the_role_signs_certificates_as_the_command_line_does():
    assert SIGNING.read_bytes() == AUTHORITY.read_bytes(), f"run cp {AUTHORITY} {SIGNING}"


def uri_tasks(value):
    """Yield the arguments of every use of the uri module in a parsed YAML file."""
    if isinstance(value, dict):
        if "ansible.builtin.uri" in value:
            yield value["ansible.builtin.uri"]
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from uri_tasks(item)


def test_requests_to_nodes_ignore_the_proxy_of_the_host():
    files = [yaml.safe_load(path.read_text()) for path in PLAYBOOKS.rglob("*.yml")]
    assert {task.get("use_proxy") for task in uri_tasks(files)} == {False}
