"""The delegations of autonomous jobs."""

from croncord.domain.delegation import Entry
from croncord.domain.model import Dependency, Job, JobSpec, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import DrainNode, MarkNodes, RemoveNode
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.jobs import PauseJob, PutJob
from croncord.state.runs.kills import RequestKill
from tests.recording.scene import Scene, at, node, scene
from tests.recording.scenes_of_adoptions import change, start


def _delegated(**target) -> tuple[Scene, Job]:
    cluster = Scene(*(node(name, level=7) for name in ("n1", "n2", "n3")))
    return cluster, cluster.job("a", autonomous=True, target=Target(**target))


def _report(cluster: Scene, job: Job, **fields) -> None:
    report = JobReport(
        job_id=job.id,
        delegation=cluster.state.delegations.of_job(job.id)["n2"].terms.id,
        job_version=1,
        until=at(60),
        entries=(Entry(time=at(60), at=at(60), action="started", job_version=1),),
        **fields,
    )
    cluster.do(ReportRuns, node="n2", instance="", member="n2", reports=(report,))


@scene
def only_its_node_decides_a_delegated_time() -> Scene:
    """A repeated report changes nothing."""
    cluster, job = _delegated(nodes=("n2",))
    run = cluster.tick(job, "n2")
    cluster.assign(run, "n2")
    cluster.conclude(run, RunState.MISSED, Reason.LATE)
    cluster.do(RequestKill, run_id=run.id)
    cluster.do(PauseJob, job_id=job.id, paused=True)
    _report(cluster, job)
    cluster.finish(cluster.look(run.id))
    _report(cluster, job)
    return cluster


@scene
def a_final_report_hands_later_times_back() -> Scene:
    """The node gets a new delegation when it is no longer drained."""
    cluster, job = _delegated(nodes=("n2",))
    cluster.tick(job)
    cluster.tick(job)
    cluster.do(DrainNode, name="n2", draining=True)
    _report(cluster, job, is_final=True)
    cluster.do(DrainNode, name="n2", draining=False)
    return cluster


@scene
def a_reclaim_loses_the_undecided_times_too() -> Scene:
    """It is refused while the node is up."""
    cluster, job = _delegated(nodes=("n2",))
    cluster.tick(job)
    cluster.do(ReclaimJob, job_id=job.id, nodes=("n2",))
    cluster.do(MarkNodes, down=("n2",))
    cluster.wait(90)
    cluster.do(ReclaimJob, job_id=job.id, nodes=("n2",))
    cluster.tick(job)
    cluster.tick(job)
    return cluster


@scene
def a_dependent_job_turns_off_only_an_adopted_job() -> Scene:
    """Otherwise the dependency, or `autonomous`, is refused."""
    cluster, job = _delegated(nodes=("n2",))
    adopted = {"phase": "adopted", "is_stopped": False}
    change(cluster, start(cluster, "dump"), adopted, paused=False, next_due=at(60))
    cluster.job("dump", autonomous=True, target=job.spec.target)
    for name in ("a", "dump"):
        spec = JobSpec(name="load", script="true\n", after=(Dependency(job=name),))
        cluster.do(PutJob, job_id="id-load", spec=spec, next_due=None)
    cluster.job("dump", autonomous=True, target=job.spec.target)
    return cluster


@scene
def each_node_has_its_own_delegation() -> Scene:
    """A drained node gives it up, and a removed node loses it."""
    cluster, job = _delegated(every_node=True)
    cluster.tick(job, "n1", "n2", "n3")
    cluster.do(DrainNode, name="n2", draining=True)
    _report(cluster, job, is_final=True)
    cluster.do(RemoveNode, name="n3")
    return cluster
