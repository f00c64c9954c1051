"""The Unix users of a host that the Ansible role manages. The tests run in this order."""

import pytest

from tests.rollout.operator_node import CONFIG, WHO, Node
from tests.support.releases import releases
from tests.testbed import builds

pytestmark = pytest.mark.slow

HOSTS = 1
RESTRICTIONS = "grep -e NoNewPrivs -e CapEff /proc/self/status; findmnt -no VFS-OPTIONS -T /etc"
CREDENTIALS = ("/etc/croncord/bootstrap-token", "/etc/croncord/accept-secret")


@pytest.fixture(scope="module")
def node(lab):
    return Node(lab, lab.hosts[0])


@pytest.fixture(scope="module")
def play(lab):
    def run(playbook, package, **variables):
        recap = lab.play(playbook, croncord_package=str(package), **variables)
        assert (recap.failed, recap.unreachable) == (0, 0), recap.output
        return recap

    return run


def test_a_service_user_becomes_the_job_user_after_a_rollback_and_an_upgrade(node, play):
    old, new = builds.latest_package(), builds.package()
    inventory = {"croncord_user_groups": ["backup"], "croncord_accept_secret": "s" * 32}
    old_role = releases()[-1].source / "deploy/ansible"
    play("site.yml", old, playbooks=old_role, croncord_run_as="batch", **inventory)
    node.add_operator()
    node.create("write", "echo 1 >report; echo password >.pgpass")
    node.run("write")
    node.create("who", f"{WHO}; {RESTRICTIONS}")
    before = node.run("who")
    assert before[:2] == ["batch", "batch backup"]

    for package, unit_user in ((new, "root"), (old, "batch")):
        play("upgrade.yml", package, croncord_hold_level=True, **inventory)
        assert node("systemctl show --value -p User croncord").stdout.strip() == unit_user
        assert node.run("who") == before

    play("upgrade.yml", new, croncord_hold_level=False, **inventory)
    node.wait_until_separated()
    again = play("site.yml", new, **inventory)
    assert again.changed == 0, again.output
    assert "_user" not in node(f"cat {CONFIG}").stdout
    assert node.run("who") == before
    node.check_separation(*CREDENTIALS)


def test_a_new_host_runs_jobs_as_croncord_until_other_users_are_allowed(node, play):
    package = builds.package()
    play("remove.yml", package, croncord_remove_data=True)
    node("id batch", status=1)
    node("userdel croncord")
    play("site.yml", package)
    node.add_operator()
    node.create("who", "id -un; pwd; stat -c %a .")
    assert node.run("who") == ["croncord", "/var/lib/croncord-jobs", "700"]
    node.check_separation(*CREDENTIALS)

    play("site.yml", package, croncord_run_as="root")
    node("croncord job create other --command 'id -un' --user nobody")
    assert node("croncord job run other --follow").stdout == "nobody\n"
    assert node.run("who")[0] == "croncord"
