"""One release from its installation on, under load. The tests build on each other, in this order."""

import os
import re
import shlex
import subprocess
from datetime import UTC, datetime

import pytest

from tests.kubernetes.release import Release, until
from tests.kubernetes.workload import Workload, record_volume
from tests.support.system.container_engine import run

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def record(tmp_path_factory):
    return tmp_path_factory.mktemp("record")


@pytest.fixture(scope="module")
def release(tmp_path_factory, record):
    volume = record_volume(record)
    installed = Release(
        "lifecycle",
        tmp_path_factory.mktemp("release"),
        members={"replicas": 1, "minReadySeconds": 3, **volume},
        workers={"batch": {"replicas": 1, **volume}},
    )
    installed.apply("install", "--create-namespace")
    yield installed
    installed.helm("uninstall", "croncord", check=False)


@pytest.fixture(scope="module")
def workload(release, record):
    release.wait_rollout()
    release.connect()
    return Workload(release, record)


def now():
    return datetime.now(UTC)


def worker_of(release):
    """Return the name of the only worker, once its predecessors have left the cluster."""

    def only():
        workers = [name for name, it in release.nodes().items() if it["role"] == "worker"]
        return len(workers) == 1 and workers == list(release.pods("worker-batch")) and workers[0]

    return until(only, "one worker")


def test_the_notes_lead_to_a_signed_in_admin(release):
    notes = release.helm("get", "notes", "croncord").stdout
    wait, print_link, forward, save_ca = re.findall(r"^  (kubectl .*)", notes, re.MULTILINE)
    printed = run("bash", "-ec", f"{wait}\n{save_ca}\n{print_link}", cwd=release.directory).stdout
    (link,) = re.findall(r"https://localhost:8470/setup\?token=\S+", printed)

    def curl(*words, check=True):
        options = ["--fail", "--location", "--cacert", "croncord-ca.pem", "--cookie", os.devnull]
        return run("curl", *options, *words, cwd=release.directory, check=check).stdout

    with subprocess.Popen(shlex.split(forward), stdout=subprocess.DEVNULL) as forwarding:
        try:
            until(lambda: "Create account" in curl(link, check=False), "the forwarded port")
            page, _, token = link.partition("?")
            form = f"{token}&name=zoe&password=correct+horse+battery"
            assert "Welcome, zoe" in curl("--data", form, page)
        finally:
            forwarding.terminate()


def test_growing_from_one_member_keeps_the_cluster_and_restarts_no_pod(release, workload):
    since, first = now(), release.uids()["croncord-0"]
    cluster_id = release.api().json("GET", "cluster")["cluster_id"]
    release.scale(3)
    assert release.uids()["croncord-0"] == first
    assert release.api("croncord-2").json("GET", "cluster")["cluster_id"] == cluster_id
    workload.check_nothing_lost(since)


def test_a_worker_runs_jobs_without_the_cluster_secret(release, workload):
    worker = worker_of(release)
    node = release.nodes()[worker]
    assert (node["labels"], node["has_cluster_secret"]) == ({"pool": "batch"}, False)
    assert node["ephemeral_seconds"] > 0
    until(lambda: any(it.node == worker for it in workload.lines("end")), "a run on the worker")


def test_pods_reach_the_service_only_with_tls(release, workload):
    def status(url):
        options = ["--silent", "--output", os.devnull, "--write-out", "%{http_code}"]
        options += ["--cacert", "/var/lib/croncord/cluster-ca.pem"]
        options += ["--header", f"Authorization: Bearer {release.token}"]
        return release.kubectl("exec", worker, "--", "curl", *options, url, check=False)

    worker = worker_of(release)
    for host in ("croncord", "croncord.lifecycle.svc", "croncord.lifecycle.svc.cluster.local"):
        assert status(f"https://{host}:8470/api/v1/jobs/tick") == "200"
    assert status("https://croncord:8470/metrics") == "200"
    assert status("http://croncord:8470/api/v1/jobs/tick") != "200"


def test_a_rolling_upgrade_loses_no_run_and_keeps_the_secrets(release, workload):
    since, secrets, old_worker = now(), release.secrets(), worker_of(release)
    before = set(release.uids().values())
    for node in ("croncord-2", old_worker):
        workload.start_minute(node)
    release.values["settings"] |= {"max_runs": 50}
    release.apply("upgrade")
    release.wait_members(3)
    assert worker_of(release) != old_worker
    assert not before & set(release.uids().values())
    assert {it["max_runs"] for it in release.nodes().values()} == {50}
    assert len(secrets) == 3
    assert release.secrets() == secrets
    workload.check_nothing_lost(since)


def test_deleting_all_pods_loses_no_data(release, workload):
    long_run = workload.start_minute("croncord-1")
    release.kubectl("delete", "pods", "--all")
    release.wait_members(3)
    assert workload.check()[long_run]["state"] == "succeeded"


def test_killing_all_pods_loses_no_data(release, workload):
    long_run = workload.start_minute("croncord-1")
    release.kubectl("delete", "pods", "--all", "--grace-period=1")
    release.wait_members(3)
    assert workload.check()[long_run]["state"] == "lost"


def test_the_first_member_recovers_from_the_loss_of_its_volume(release, workload):
    def volume():
        return release.objects("pvc")["data-croncord-0"]["spec"]["volumeName"]

    since, before = now(), volume()
    cluster_id = release.api().json("GET", "cluster")["cluster_id"]
    release.kubectl("delete", "pvc/data-croncord-0", "--wait=false")
    release.kubectl("delete", "pod/croncord-0")
    release.wait_members(3)
    assert volume() != before
    assert release.api().json("GET", "cluster")["cluster_id"] == cluster_id
    workload.check_nothing_lost(since)


def test_scaling_down_waits_for_runs_or_fails_without_a_change(release, workload):
    since = now()
    release.scale(5)
    long_run = workload.start_minute("croncord-4")

    release.values["members"] |= {"replicas": 3, "scaleDownWaitSeconds": 10}
    assert release.apply("upgrade", check=False).returncode != 0
    assert "did not remove croncord-3, croncord-4" in release.kubectl(
        "logs", "job/croncord-scale-down"
    )
    release.wait_members(5)

    del release.values["members"]["scaleDownWaitSeconds"]
    release.scale(3)
    assert long_run in {it.run for it in workload.lines("end")}
    workload.check_nothing_lost(since)


def test_rollbacks_scale_up_over_old_volumes_and_down_again(release, workload):
    since = now()
    history = release.helm("history", "croncord", "--output", "json").stdout
    *_, five, _failed, three = re.findall(r'"revision":(\d+)', history)
    release.helm("rollback", "croncord", five)
    release.wait_members(5)
    workload.check("croncord-4")
    release.helm("rollback", "croncord", three)
    release.wait_members(3)
    workload.check_nothing_lost(since)


def test_a_removed_member_rejoins_only_in_a_new_pod(release, workload):
    def last_exit():
        (container,) = release.pods()["croncord-2"]["status"]["containerStatuses"]
        return container["lastState"].get("terminated", {}).get("message", "")

    release.cli("node", "drain", "croncord-2", "--wait")
    release.cli("node", "remove", "croncord-2")
    until(lambda: "delete its pod" in last_exit(), "the restarted member to refuse")
    assert "croncord-2" not in release.nodes()
    release.kubectl("delete", "pod/croncord-2")
    release.wait_members(3)
    workload.check("croncord-2")


def test_a_new_installation_continues_with_the_old_volumes_and_secrets(release, workload):
    secrets = release.secrets()
    release.helm("uninstall", "croncord")
    until(lambda: not release.objects("pods"), "the pods to stop")

    saved = release.kubectl("get", "secret/croncord-cluster-secret", "--output", "yaml")
    release.kubectl("delete", "secret/croncord-cluster-secret")
    refused = release.apply("install", check=False)
    assert "the Secret croncord-cluster-secret does not" in refused.stderr
    release.kubectl("create", "--filename", "-", input=saved)

    release.apply("install")
    release.wait_members(3)
    assert release.secrets() == secrets
    workload.check()
