"""What a worker's reports and reconnections may claim."""

from msgspec.structs import replace

from croncord.domain.auth.credentials import Secret
from croncord.domain.delegation import Entry
from croncord.domain.model import Dependency, Job, Retries, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.runs.claims import Claim
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.secrets import PutSecret
from tests.recording.scene import Scene, at, node, scene

_ON_WORKER = Target(nodes=("w1",))
_ON_MEMBER = Target(nodes=("n1",))


def _with_worker() -> Scene:
    release = {"level": 7, "version": "0.7.0"}
    return Scene(node("n1", **release), node("w1", role="worker", http="", raft="", **release))


def _delegated_between_other_versions(cluster: Scene) -> Job:
    """The worker gets the versions 2 and 3."""
    cluster.job("a", target=_ON_MEMBER, secrets=("DB",))
    for script in ("two\n", "three\n"):
        cluster.job("a", script=script, autonomous=True, target=_ON_WORKER)
    return cluster.job("a", target=_ON_MEMBER, secrets=("DB",))


def _report(cluster: Scene, job: Job, action: str, *versions: int) -> None:
    start = (cluster.now - at(0)).total_seconds()
    cluster.wait(len(versions))
    entries = tuple(
        Entry(time=at(start + number), at=cluster.now, action=action, job_version=version)
        for number, version in enumerate(versions, 1)
    )
    report = JobReport(
        job_id=job.id,
        delegation=cluster.state.delegations.of_job(job.id)["w1"].terms.id,
        job_version=2,
        until=cluster.now,
        entries=entries,
    )
    cluster.do(ReportRuns, node="w1", instance="", member="n1", reports=(report,))


def _cluster_with_secret() -> Scene:
    cluster = _with_worker()
    secret = Secret(name="DB", sealed=b"sealed", key_id="k", updated_at=at(0), updated_by="")
    cluster.do(PutSecret, secret=secret)
    return cluster


@scene
def a_reported_run_gets_a_delegated_version() -> Scene:
    """Any other claim is recorded as the last delegated version."""
    cluster = _cluster_with_secret()
    _report(cluster, _delegated_between_other_versions(cluster), "started", 1, 2, 3, 4, 5)
    return cluster


@scene
def a_node_returns_only_one_time() -> Scene:
    """The others are missed."""
    cluster = _cluster_with_secret()
    job = _delegated_between_other_versions(cluster)
    _report(cluster, job, "returned", 3, 3)
    _report(cluster, job, "returned", 3)
    return cluster


@scene
def a_delegation_from_feature_level_6_continues() -> Scene:
    """A stored delegation can lack its first version. The name is the key of recorded journals."""
    cluster = _cluster_with_secret()
    job = _delegated_between_other_versions(cluster)
    owner = cluster.state.delegations.of_job(job.id)["w1"]
    cluster.state.delegations.put(replace(owner, terms=replace(owner.terms, first_version=0)))
    cluster.begin_with()
    _report(cluster, job, "started", 1, 2, 3, 4)
    return cluster


@scene
def a_run_records_the_attempt_that_has_reconnected() -> Scene:
    cluster = _with_worker()
    run = cluster.run(cluster.job("a", retries=Retries(count=1)))
    run = cluster.start(cluster.finish(cluster.start(run, "w1"), RunState.FAILED), "w1")
    cluster.conclude(run, RunState.LOST, Reason.NODE_DOWN)
    cluster.do(ReconnectRuns, node="w1", claims=(Claim(run_id=run.id, attempt=2),))
    return cluster


@scene
def a_lost_upstream_run_may_still_pass_secrets() -> Scene:
    """So they are recorded for the worker of the next step."""
    cluster = _with_worker()
    first = cluster.job("a")
    second = cluster.job("b", after=(Dependency(job="a", on="always"),))
    cluster.conclude(cluster.start(cluster.run(first), "n1"), RunState.LOST, Reason.NODE_DOWN)
    cluster.assign(cluster.state.runs_of_job(second.id)[0], "w1")
    return cluster
