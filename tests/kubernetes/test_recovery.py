"""Restore and loss of quorum, with the manual's commands. The tests share one release."""

import shutil

import pytest

from tests.kubernetes.release import CHART, Release, until
from tests.support.manual import blocks
from tests.support.releases import releases
from tests.support.system.container_engine import run
from tests.support.system.recovery_guide import (
    AWAIT_BACKUP,
    DAMAGE,
    RecoveryGuide,
    members_with_data,
)

pytestmark = pytest.mark.slow
GUIDE = RecoveryGuide("Kubernetes")
MEMBERS = ["croncord-0", "croncord-1", "croncord-2"]


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    """Installed with the latest release's chart, and upgraded. Its UID has no account."""
    installed = Release(
        "default",
        tmp_path_factory.mktemp("release"),
        members={"minReadySeconds": 0},
        workers={"batch": {"replicas": 1}},
        podSecurityContext={"runAsUser": 54321},
    )
    installed.apply("install", chart=releases()[-1].source / "deploy/helm")
    installed.wait_rollout()
    installed.connect()
    installed.cli("secret", "set", "GREETING", "--file", "-", input="hello")
    script = '[ "$GREETING" = hello ] && touch file'
    installed.cli("job", "create", "greet", "--secret", "GREETING", "--command", script)
    installed.helm("upgrade", "croncord", CHART, "--reuse-values")
    installed.wait_members(3)
    for pod in MEMBERS:
        installed.kubectl("exec", pod, "--", "sh", "-c", AWAIT_BACKUP)
    yield installed
    installed.helm("uninstall", "croncord", check=False)


def shell(release, script):
    return run("bash", "-ec", script, cwd=release.directory).stdout


def crash(release, *pods):
    """Corrupt the Raft data of the members, and wait until they fail at each start."""

    def has_failed(name):
        statuses = release.pods().get(name, {}).get("status", {}).get("containerStatuses", [])
        return any(it["restartCount"] for it in statuses)

    for pod in pods:
        release.kubectl("exec", pod, "--", "sh", "-c", DAMAGE)
    release.kubectl("delete", "pod", *pods, "--grace-period=1")
    until(lambda: all(map(has_failed, pods)), "the members to fail")


def check_works(release):
    release.wait_members(3)
    (worker,) = release.pods("worker-batch")
    until(lambda: release.nodes().get(worker, {}).get("state") == "up", "the worker")
    for node in (*MEMBERS, worker):
        release.cli("job", "run", "greet", "--wait", "--node", node)


def test_crashing_members_return_from_an_automatic_backup_only_once(release):
    crash(release, *MEMBERS)
    shell(release, GUIDE.restore_automatic("croncord-1"))
    check_works(release)

    release.cli("job", "create", "later", "--command", "true")
    release.helm("upgrade", "croncord", CHART, "--reuse-values")
    release.kubectl("delete", "pod", *MEMBERS)
    release.wait_members(3)
    release.cli("job", "run", "later", "--wait")


def test_the_last_member_recovers_the_quorum(release):
    release.api("croncord-2").json("POST", "jobs", {"name": "newest", "script": "true"})
    workers = release.uids("worker-batch")
    crash(release, "croncord-1")
    shell(release, *blocks("operate/kubernetes.md", "Replacing a lost volume"))
    release.helm("upgrade", "croncord", CHART, "--reuse-values", "--set=members.podLabels.a=b")

    printed = shell(release, GUIDE.recover("croncord-2"))
    assert members_with_data(printed) == {"croncord-2"}
    check_works(release)
    release.cli("job", "run", "newest", "--wait")
    assert release.uids("worker-batch") == workers


def test_copies_of_a_backup_and_the_secret_restore_a_new_installation(release):
    release.kubectl("exec", "croncord-0", "--", "sh", "-c", AWAIT_BACKUP)
    shell(release, GUIDE.copy_out)
    shutil.copy(max(release.directory.glob("backups/*")), release.directory / "croncord.backup")
    release.helm("uninstall", "croncord")
    release.kubectl("delete", "pods,pvc,secrets", "--all")

    secret = f"--from-file=secret={release.directory}/cluster.secret"
    release.kubectl("create", "secret", "generic", "old", secret)
    release.values["clusterSecret"] = {"existingSecret": "old"}
    release.apply("install")
    release.wait_rollout()
    shell(release, GUIDE.restore_file())
    release.trust_ca()
    check_works(release)
