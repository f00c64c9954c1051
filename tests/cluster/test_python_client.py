"""The Python client against real clusters of this release and of release 0.7.0."""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord import errors
from croncord.client import Client
from croncord.operations import jobs as ops
from tests.support.nodes.fleet import TOKEN, Fleet, wait_for
from tests.support.releases import ROOT, releases
from tests.support.servers.lossy_proxy import LossyProxy
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.cluster

EXAMPLES = re.findall(
    r"```python\n(.*?)```", (ROOT / "docs/automate/python-client.md").read_text(), re.DOTALL
)
WRONG_USES = (
    "Client(token=5)",
    "client.jobs.get(5)",
    "client.jobs.gett('a')",
    "client.jobs.get('a').nmae",
    "client.jobs.run('a', parameter={})",
    "client.jobs.put('a')",
    "client.runs.output('a', stream='both')",
    "client.call(LIST_VERSIONS, JobsQuery())",
    "client.call(LIST_VERSIONS, JobRef(job='a')).total",
    "AsyncClient().jobs.get('a').name",
    "from croncord.client import Cleint",
)
RESULT_TYPES = {
    "jobs.list()": "list[JobAnswer]",
    "jobs.get('a')": "JobAnswer",
    "jobs.put({'name': 'a'})": "JobAnswer",
    "jobs.run('a')": "RunView",
    "jobs.pause('a')": "JobAnswer",
    "jobs.resume('a')": "JobAnswer",
    "jobs.why('a')": "WhyAnswer",
    "jobs.plan([])": "Plan",
    "jobs.apply([])": "Plan",
    "runs.list()": "list[RunView]",
    "runs.get('a')": "RunWithOutcome",
    "runs.wait('a')": "RunWithOutcome",
    "runs.output('a')": "str",
    "runs.kill('a')": "RunView",
    "cluster.status()": "ClusterView",
    "call(LIST_VERSIONS, JobRef(job='a'))": "JobVersions",
}
IMPORTS = """from typing import assert_type
from croncord.client import AsyncClient, Client
from croncord.operations.cluster import ClusterView
from croncord.operations.job_plans import Plan
from croncord.operations.jobs import LIST_VERSIONS, JobAnswer, JobRef, JobsQuery, JobVersions, WhyAnswer
from croncord.operations.runs import RunView, RunWithOutcome
client = Client()"""


@pytest.fixture(scope="module", params=["current", "255342a"])
def nodes_of_release(request, tmp_path_factory):
    fleet = Fleet(tmp_path_factory.mktemp("client"))
    for node in fleet.nodes:
        node.release = {it.name: it for it in releases()}.get(request.param)
    with fleet:
        yield fleet


@pytest.fixture
def cluster(nodes_of_release):
    nodes_of_release.start_cluster()
    return nodes_of_release


@pytest.fixture
def client(cluster):
    return Client([node.url for node in cluster.followers()], token=TOKEN)


def result_of(client, job):
    return client.runs.wait(client.jobs.run(job).id, timeout_seconds=HANG_SECONDS)


def test_job_methods(client, monkeypatch):
    monkeypatch.setattr("croncord.client.http._PAGE", 2)
    for name in "abc":
        client.jobs.put({"name": name, "script": "true", "tags": ["paged"], "nice": 5}, version=0)
    with pytest.raises(errors.VersionChanged):
        client.jobs.put({"name": "a", "script": "false"}, version=0)
    listed = client.jobs.list(tag="paged")
    assert [it.name for it in listed] == ["a", "b", "c"]
    assert [it.name for it in client.jobs.list(search="paged", limit=1)] == ["a"]

    client.jobs.put(replace(listed[0], owner="ops"))
    job = client.jobs.get("a")
    assert (job.owner, job.script.strip(), job.nice, job.version) == ("ops", "true", 5, 2)
    assert client.call(ops.LIST_VERSIONS, ops.JobRef(job="a")).items[0].changed == ["owner"]
    with pytest.raises(errors.VersionChanged):
        client.jobs.put(replace(listed[0], owner="late"))
    assert client.call(ops.PUT_SCRIPT, ops.JobEdit(job="a"), body=b"date\n").script == "date\n"

    assert client.jobs.pause("a").paused
    assert not client.jobs.resume("a").paused
    why = client.jobs.why("a", at=datetime(2020, 1, 2, tzinfo=UTC))
    assert (why.job, why.asked) == ("a", "2020-01-02T00:00:00.000Z")
    with pytest.raises(errors.VersionChanged):
        client.jobs.delete("a", version=1)
    client.jobs.delete("a", kill=True)
    with pytest.raises(errors.NotFound):
        client.jobs.get("a")


def test_run_methods_and_status(client):
    script = 'echo one; echo "$WHO $WHAT"; echo three >&2; sleep 600'
    client.jobs.put({"name": "long", "script": script, "parameters": [{"name": "WHO"}]})
    options = {"parameters": {"WHO": "ü"}, "environment": {"WHAT": "x"}, "node": "n2"}
    run = client.jobs.run("long", idempotency_key="k", **options).id
    assert client.jobs.run("long", idempotency_key="k", **options).id == run
    wait_for(lambda: "three" in client.runs.output(run))
    with pytest.raises(TimeoutError, match=run):
        client.runs.wait(run, timeout_seconds=0.05)
    assert client.runs.get(run).outcome.state == "running"
    client.runs.kill(run, grace_seconds=0)
    assert client.runs.wait(run).outcome.state == "killed"
    assert client.runs.output(run, stream="stdout") == "one\nü x\n"
    assert client.runs.output(run, tail=1).count("\n") == 1
    listed = client.runs.list(job="long", state="killed", since=datetime.now(UTC) - timedelta(1))
    assert [(it.id, it.node) for it in listed] == [(run, "n2")]
    status = client.cluster.status()
    assert [it.name for it in status.nodes] == ["n1", "n2", "n3"]
    assert status.health.checks


def test_wait_returns_the_last_attempt_on_the_node_that_failed(client):
    script = 'echo "attempt $CRONCORD_ATTEMPT"; [ "$CRONCORD_NODE" != n3 ] || exit 1'
    retries = {"count": 1, "delay_seconds": 1}
    client.jobs.put(
        {"name": "all", "script": script, "target": {"every_node": True}, "retries": retries}
    )
    run = result_of(client, "all")
    assert (run.state, run.node, run.attempt) == ("failed", "n3", 2)
    assert (run.outcome.state, run.outcome.summary) == ("failed", "failed on 1 of 3 nodes")
    assert client.runs.output(run.id) == "attempt 2\n"
    assert client.runs.output(run.id, attempt=1) == "attempt 1\n"


def test_plans_and_groups_work(cluster, client):
    group = {"for_each": {"items": ["a", "b"]}, "rollout": {"batch": 1}}
    jobs = [{"name": "each", "script": '[ "$CRONCORD_ITEM" = a ]', **group}]
    assert [it.change for it in client.jobs.plan(jobs).items] == ["create"]
    with LossyProxy(cluster.nodes[0].url) as proxy:
        assert Client([proxy.url, cluster.nodes[1].url], token=TOKEN).jobs.apply(jobs).applied
    run = result_of(client, "each")
    assert (run.outcome.state, run.item, run.job_version) == ("failed", "b", 1)
    assert [it.change for it in client.jobs.apply([], delete="each").items] == ["delete"]


def test_a_change_whose_response_is_lost_is_applied_once(cluster, client):
    with LossyProxy(cluster.nodes[0].url) as proxy:

        def lossy():
            return Client([proxy.url, cluster.nodes[1].url], token=TOKEN)

        job = lossy().jobs.put({"name": "lossy", "script": "true"}, version=0)
        assert lossy().jobs.put(replace(job, owner="ops")).version == 2
        assert client.jobs.get("lossy").version == 2
        with pytest.raises(errors.OutcomeUnknown):
            lossy().jobs.delete("lossy")
    assert proxy.dropped_statuses == [201, 200, 204]


def test_a_script_runs_once_if_the_response_is_lost_and_the_leader_is_killed(
    cluster, client, tmp_path
):
    starts, gate = tmp_path / "starts", tmp_path / "gate"
    script = f"echo $CRONCORD_RUN_ID >> {starts}; until [ -e {gate} ]; do sleep 0.05; done"
    client.jobs.put({"name": "once", "script": script, "overlap": "allow"})
    leader, *others = cluster.leader_first()
    urls = [it.url for it in others]
    earlier = client.jobs.run("once", node=others[0].name)
    wait_for(starts.exists)
    with ThreadPoolExecutor() as pool, LossyProxy(leader.url, leader.kill) as proxy:
        waiter = Client([leader.url, *urls], token=TOKEN)
        waiting = pool.submit(waiter.runs.wait, earlier.id, timeout_seconds=HANG_SECONDS)
        lossy = Client([proxy.url, *urls], token=TOKEN)
        run = lossy.jobs.run("once", node=others[0].name)
        gate.touch()
        assert waiting.result().outcome.state == "succeeded"
        assert lossy.runs.wait(run.id, timeout_seconds=HANG_SECONDS).outcome.state == "succeeded"
    assert proxy.dropped_statuses == [202]
    assert starts.read_text().split() == [earlier.id, run.id]
    assert [it.id for it in lossy.runs.list(job="once")] == [run.id, earlier.id]


def test_the_examples_of_the_manual_run_without_warnings(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        variables = os.environ | {"CRONCORD_URL": fleet.nodes[0].url, "CRONCORD_TOKEN": TOKEN}
        command = [sys.executable, "-W", "error", "-c", "\n".join(EXAMPLES)]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert done.stderr == ""
    assert done.stdout == (
        "42 rows\nreport succeeded\nsaved version 2\ncreate sync-eu\ncreate sync-us\nversion 2\nversion 1\n"
        "Check failed: 1 not configured.\n"
    )


def test_mypy_accepts_the_examples_and_rejects_wrong_use(tmp_path):
    """With --strict, an unnecessary `type: ignore` is an error."""
    lines = [IMPORTS, *(f"{it}  # type: ignore" for it in WRONG_USES), "async def main() -> None:"]
    for call, kind in RESULT_TYPES.items():
        lines += [
            f"    assert_type({it}.{call}, {kind})" for it in ("client", "await AsyncClient()")
        ]
    for number, text in enumerate([*EXAMPLES, "\n".join(lines)]):
        (tmp_path / f"script{number}.py").write_text(text)
    command = [sys.executable, "-m", "mypy", "--strict", "."]
    variables = os.environ | {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
