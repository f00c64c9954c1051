"""Restore and loss of quorum in Compose, with the manual's commands."""

import shutil

import pytest

from tests.support.manual import blocks
from tests.support.system.container_engine import DATA_DIR, NAMES
from tests.support.system.recovery_guide import (
    AWAIT_BACKUP,
    DAMAGE,
    PAGE,
    RecoveryGuide,
    members_with_data,
)
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
GUIDE = RecoveryGuide("Compose")


@pytest.fixture(params=["root", "croncord"])
def cluster(project, request):
    if request.param != "root":
        project.drop_root()
    project.follow_header()
    project.wait_all_up()
    n1 = project.node("n1")
    n1.cli("secret", "set", "GREETING", "--file", "-", input="hello")
    n1.create_job("where", '[ "$GREETING" = hello ] && hostname', "--secret", "GREETING")
    return project


def on_volume(project, name, script):
    project.engine.as_root(script, f"{project.directory.name}_{name}:{DATA_DIR}")


def check_works(project):
    assert project.run_everywhere("where") == list(NAMES)
    assert len({project.node(it).json("cluster", "status")["cluster_id"] for it in NAMES}) == 1


def test_restore_from_a_volume_and_then_onto_new_volumes(cluster):
    for name in NAMES:
        cluster.node(name).sh(AWAIT_BACKUP)
    cluster.shell(GUIDE.copy_out)
    cluster.shell("docker compose stop")
    for name in NAMES:
        on_volume(cluster, name, DAMAGE)
    cluster.shell("docker compose start")
    wait_until(lambda: "container-recovery" in cluster.node("n1").log(), "n1 to name the guide")

    cluster.shell(GUIDE.restore_automatic("n2"))
    check_works(cluster)
    cluster.node("n1").create_job("later", "hostname")
    cluster.shell("docker compose down; docker compose up --detach")
    assert cluster.run_everywhere("later") == list(NAMES)

    cluster.shell("docker compose down --volumes")
    shutil.copyfile(max(cluster.directory.glob("backups/*")), cluster.directory / "croncord.backup")
    cluster.shell(GUIDE.restore_file())
    check_works(cluster)


def test_recovery_from_the_last_member_and_replacement_of_one(cluster):
    check_works(cluster)
    cluster.shell("docker compose down")
    cluster.engine("volume", "rm", f"{cluster.directory.name}_n1")
    on_volume(cluster, "n2", f"{DAMAGE}; rm {DATA_DIR}/node.json")
    cluster.shell("docker compose up --detach")
    wait_until(lambda: all(cluster.node(it).log() for it in NAMES), "the members to start")

    printed = cluster.shell(GUIDE.recover("n3"))
    assert members_with_data(printed) == {"n3"}
    check_works(cluster)

    cluster.shell(*blocks(PAGE, "Replacing one member"))
    check_works(cluster)
