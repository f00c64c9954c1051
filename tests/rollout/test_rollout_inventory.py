"""The role brings a node that was set up manually to the state in its inventory.

The tests build on each other and run in the order in which they stand here.
"""

import os
import re
import tomllib

import pytest

from tests.support.manual import blocks
from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 1
DATA = "/var/lib/croncord"
BACKUPS = "/srv/cron/backups"
OWN_SETTINGS = """
run_jobs = false
max_runs = 3
log_level = "warning"
trusted_proxies = ["10.77.0.0/24"]
label = ["site=north"]
"""
PROCESS = "/proc/$(systemctl show croncord --value -p MainPID)"


@pytest.fixture(scope="module")
def node(lab):
    shell = Shell(lab, lab.hosts[0])
    shell.install(blocks("start/install.md", "Install the package")[0])
    shell.put("own", OWN_SETTINGS.encode())
    shell("""
        croncord cluster init; croncord job create who --command id
        cat own >>/etc/croncord/croncord.toml
        echo https_proxy=http://127.0.0.1:3128 >/etc/croncord/environment
        systemctl restart croncord
    """)
    return shell


@pytest.fixture(scope="module")
def play(lab, node):
    def run(playbook="site.yml", *, fails=False, **variables):
        variables["package"] = os.environ["CRONCORD_TEST_PACKAGE"]
        recap = lab.play(playbook, **{f"croncord_{key}": it for key, it in variables.items()})
        assert (recap.failed + recap.unreachable > 0) == fails, recap.output
        return recap

    return run


def settings(node):
    return tomllib.loads(node.get("/etc/croncord/croncord.toml").decode())


def wait_for_backup(node, directory):
    owners = f"stat -c %U {directory}/*.backup || true"
    assert wait_for(lambda: set(node(owners).stdout.split()), 300, "a backup") == {"root"}


def test_unset_variables_leave_the_nodes_settings(node, play):
    play()
    assert settings(node).items() >= tomllib.loads(OWN_SETTINGS).items()
    assert b"https_proxy" in node.get(f"{PROCESS}/environ")


def test_default_and_empty_values_are_applied_once(node, play):
    defaults = {"run_jobs": True, "max_runs": 0, "log_level": "info", "role": "auto"}
    empty = {"trusted_proxies": [], "labels": {}, "https_proxy": ""}
    play(**defaults, **empty)
    assert settings(node).items() >= defaults.items()
    assert not settings(node).keys() & {"trusted_proxies", "label"}
    assert b"https_proxy" not in node.get(f"{PROCESS}/environ")
    assert node.json("node list")[0]["labels"] == {}
    assert "(adm)" not in node("croncord job run who --follow").stdout

    play(**defaults, **empty, user_groups=["adm"])
    assert "(adm)" in node("croncord job run who --follow").stdout
    again = play(**defaults, **empty, user_groups=["adm"])
    assert again.changed == 0, again.output


def test_a_package_that_does_not_run_is_installed_again(node, play):
    node("systemctl stop croncord; rm -r $(find /usr/lib/croncord -name msgspec)")
    play("upgrade.yml")
    node("croncord job run who --follow")


def test_the_error_message_brings_back_a_node_whose_journal_was_emptied(node, play):
    wait_for_backup(node, f"{DATA}/backups")
    node(f"systemctl stop croncord; truncate -s0 {DATA}/raft/journal/data.mdb")
    assert "has lost its Raft data" in play(fails=True).output
    node("systemctl start croncord", status=1)
    log = node("journalctl --sync; journalctl -u croncord -o cat").stdout
    commands = re.findall("`(.+?)`", log.rpartition("has lost its Raft data")[2])
    printed = node("\n".join(commands)).stderr
    node(re.search(r"(?m)^  croncord cluster init.*", printed)[0])
    assert "(croncord)" in node("croncord job run who --follow").stdout
    assert not node(f"find {DATA} -maxdepth 1 ! -user root").stdout


def test_a_backup_directory_with_other_files_keeps_its_owner(node, play):
    node("install -d -o backup /srv/shared; touch /srv/shared/other")
    play(settings={"backup_dir": "/srv/shared"})
    assert node("stat -c %U /srv/shared").stdout == "backup\n"


def test_the_node_writes_backups_to_the_directory_of_the_inventory(node, play):
    play(settings={"backup_dir": BACKUPS})
    wait_for_backup(node, BACKUPS)
    assert play(settings={"backup_dir": BACKUPS}).changed == 0


def test_removal_keeps_and_names_backups_outside_the_data_directory(node, play):
    assert f"remain in {BACKUPS}." in play("remove.yml", remove_data=True).output
    node(f"ls {BACKUPS}/*.backup; test ! -e {DATA}")
