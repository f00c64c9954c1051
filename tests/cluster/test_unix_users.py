"""A member that runs as root and an unprivileged worker report which users they can run as."""

import os
import shutil

import pytest

from croncord.__main__ import main
from tests.support.nodes.fleet import TOKEN, Fleet, FleetNode, free_ports, wait_for
from tests.support.system.unix_users import reachable, with_default_users

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a node as another user"),
]

AS_NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
READS_CHECKOUT = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
NOT_ROOT = "cannot run as root on w1, because the daemon does not run as root"


def make_unprivileged(node):
    node.data_dir.mkdir(mode=0o700)
    shutil.chown(node.data_dir, "nobody")
    node.inside = [*AS_NOBODY, *READS_CHECKOUT]


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with Fleet(reachable(tmp_path_factory.mktemp("users")), 1) as fleet:
        member = fleet["n1"]
        token = member.post("/api/v1/cluster/join-token", {"role": "worker"})["token"]
        worker = FleetNode(fleet, "w1", *free_ports(2), ["--role", "worker", "--join", member.url])
        make_unprivileged(worker)
        worker.start(environment=with_default_users() | {"CRONCORD_JOIN_TOKEN": token})
        wait_for(lambda: daemon_users(fleet) == ["root", "nobody"])
        member.post("/api/v1/jobs", {"name": "plain", "script": "id"})
        wait_for(lambda: "w1" in run(fleet, "plain"), what="placement to prefer the worker")
        yield fleet


@pytest.fixture
def croncord(fleet, capfd):
    def call(*arguments):
        status = main(["--url", fleet["n1"].url, "--token", TOKEN, *arguments])
        return status, "".join(capfd.readouterr())

    return call


def daemon_users(fleet):
    return [it["daemon_user"] for it in fleet["n1"].get("/api/v1/nodes")["items"]]


def results(fleet, name, **fields):
    fleet["n1"].post("/api/v1/jobs", {"name": name, "script": "id", **fields})
    return run(fleet, name)


def run(fleet, name):
    member = fleet["n1"]
    member.post(f"/api/v1/jobs/{name}/run")
    wait_for(lambda: member.get(f"/api/v1/runs?job={name}")["items"])
    runs = [fleet.wait_run(it["id"]) for it in member.get(f"/api/v1/runs?job={name}")["items"]]
    return {it["node"]: it["state"] for it in runs}


def test_a_root_job_runs_on_the_root_node(fleet):
    assert results(fleet, "any", user="root") == {"n1": "succeeded"}


def test_an_every_node_job_fails_on_the_other_node_and_the_remedy_is_named(fleet, croncord):
    found = results(fleet, "each", user="root", target={"every_node": True})
    assert found == {"n1": "succeeded", "w1": "failed"}
    for command in (["job", "why", "each"], ["doctor"], ["job", "edit", "each", "--tag", "a"]):
        printed = " ".join(croncord(*command)[1].split())
        assert NOT_ROOT in printed
        assert "--run-as root" in printed


def test_a_job_whose_user_exists_nowhere_fails(fleet, croncord):
    assert results(fleet, "ghost", user="zaphod", target={"nodes": ["n1"]}) == {"n1": "failed"}
    wait_for(lambda: "cannot run as zaphod on n1" in croncord("job", "why", "ghost")[1])


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (["import", "cron", "--system"], "0 3 1 1 * root id\n"),
        (
            ["import", "systemd"],
            (
                "# /etc/systemd/system/a.timer\n[Timer]\nOnCalendar=yearly\n\n"
                "# /etc/systemd/system/a.service\n[Service]\nExecStart=/bin/true\n"
            ),
        ),
    ],
    ids=["crontab", "systemd"],
)
def test_an_import_advises_switching_over_only_if_its_jobs_can_run(
    croncord, tmp_path, command, text
):
    (tmp_path / "old").write_text(text)
    command = [*command, str(tmp_path / "old"), "--tz", "UTC"]
    for options in (["--dry-run"], ["--paused"], ["--json"], []):
        status, printed = croncord(*command, "--node", "w1", *options)
        assert status == 1
        assert NOT_ROOT in printed
        assert "--run-as root" in printed
        assert "--now" not in printed
    status, printed = croncord(*command, "--node", "n1", "--paused")
    assert (status, "--now" in printed) == (0, True), printed
