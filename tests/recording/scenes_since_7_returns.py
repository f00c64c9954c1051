"""Nodes that join again and runs that started early, since feature level 7."""

from croncord.domain.delegation import EARLY_MAX, Entry
from croncord.domain.model import Job, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.delegations.reports import JobReport, ReportRuns
from tests.recording.scene import Scene, at, node, scene


def _delegated() -> tuple[Scene, Job]:
    cluster = Scene(*(node(name, level=7, disk=name) for name in ("n1", "n2")))
    return cluster, cluster.job("a", autonomous=True, target=Target(nodes=("n2",)))


def _report(cluster: Scene, job: Job, starts: list[int], until: int, **fields) -> None:
    report = JobReport(
        job_id=job.id,
        delegation=cluster.state.delegations.of_job(job.id)["n2"].terms.id,
        job_version=1,
        until=at(until),
        entries=tuple(
            Entry(time=at(it), at=at(it), action="started", job_version=1) for it in starts
        ),
        **fields,
    )
    cluster.do(ReportRuns, node="n2", instance="", member="n1", reports=(report,))


@scene
def a_removed_node_joins_again_and_reports_a_queued_time() -> Scene:
    cluster, job = _delegated()
    cluster.do(RemoveNode, name="n2")
    queued = cluster.tick(job)
    cluster.do(PutNode, node=node("n2", level=7, disk="new"))
    _report(cluster, job, [60], 60, is_final=True)
    assert cluster.look(queued.id).state is RunState.RUNNING
    assert cluster.state.delegations.of_job(job.id)["n2"].left_at is None
    return cluster


@scene
def a_node_reports_a_limited_number_of_early_runs() -> Scene:
    """None may be more than three hours early."""
    cluster, job = _delegated()
    _report(cluster, job, [4 * 3600], 0)
    assert not cluster.state.open_runs
    for first in (60, 1000):
        _report(cluster, job, [*range(first, first + EARLY_MAX + 1)], 0)
    assert len(cluster.state.open_runs) == EARLY_MAX
    return cluster
