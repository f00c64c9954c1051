"""The Ansible directory works as a copy and as a collection, and keeps its released variables."""

import re

import yaml

from tests import ROOT
from tests.support.ansible_role import PLAYBOOKS
from tests.support.releases import releases

ROLE = PLAYBOOKS / "roles/croncord"
DEFAULTS = "deploy/ansible/roles/croncord/defaults/main.yml"


def test_the_collection_links_to_every_playbook_and_plugin_and_nothing_else_is_a_link():
    links = [path for path in PLAYBOOKS.rglob("*") if path.is_symlink()]
    assert {path.relative_to(PLAYBOOKS).parts[0] for path in links} == {"playbooks", "plugins"}
    playbooks = [PLAYBOOKS / f"{name}.yml" for name in ("site", "upgrade", "backup", "remove")]
    sources = [*playbooks, *ROLE.glob("*/*.py"), *PLAYBOOKS.glob("library/*.py")]
    assert sorted(path.resolve() for path in links) == sorted(path.resolve() for path in sources)


def test_the_collection_and_the_chart_have_the_version_of_the_next_release():
    version = re.search(r"^## \[(.+?)\]", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[1]
    assert yaml.safe_load((PLAYBOOKS / "galaxy.yml").read_text())["version"] == version
    assert yaml.safe_load((ROOT / "deploy/helm/Chart.yaml").read_text())["version"] == version


def test_every_variable_of_the_latest_release_is_still_used():
    files = [it for folder in ("tasks", "vars", "templates") for it in (ROLE / folder).iterdir()]
    used = set(re.findall(r"croncord_\w+", "".join(path.read_text() for path in files)))
    defaults = yaml.safe_load((ROOT / DEFAULTS).read_text())
    released = yaml.safe_load((releases()[-1].source / DEFAULTS).read_text()).keys()
    assert released - defaults.keys() <= {"croncord_node_role"}  # it stops the playbooks
    assert released - used == set()


def test_no_variable_for_a_setting_has_a_default_that_would_replace_the_nodes_value():
    wanted = yaml.safe_load((ROLE / "vars/main.yml").read_text())["croncord_wanted"]
    defaults = yaml.safe_load((ROOT / DEFAULTS).read_text())
    for part in ("settings", "member_settings", "contents", "member_contents"):
        for template in wanted[part].values():
            assert defaults[template.strip("{ }")] is None, template
