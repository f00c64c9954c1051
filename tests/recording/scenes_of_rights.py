"""Job rights: foreign tags and suspended dependencies."""

from croncord.domain.model import Dependency, Job, Parameter
from croncord.domain.runs.record import GivenSecret
from croncord.state.jobs import DeleteJob, PutJob
from tests.recording.scene import Scene, scene


def save(cluster: Scene, job: Job, **fields) -> None:
    cluster.do(PutJob, job_id=job.id, spec=job.spec, next_due=job.next_due, **fields)


@scene
def a_dependency_is_suspended_and_resumed() -> Scene:
    """Only the kept job starts; the suspension outlasts a save."""
    cluster = Scene()
    upstream = cluster.job("a")
    kept, other = (cluster.job(name, after=(Dependency(job="a"),)) for name in "bc")
    save(cluster, upstream, keeps_downstream=(kept.id,))
    save(cluster, other)
    cluster.finish(cluster.start(cluster.run(upstream)))
    save(cluster, other, resumes=("a",))
    cluster.finish(cluster.start(cluster.run(upstream, "again")))
    return cluster


@scene
def a_deletion_suspends_a_join() -> Scene:
    """The join does not start after its remaining upstream job."""
    cluster = Scene()
    first, second = cluster.job("a"), cluster.job("b")
    join = cluster.job("c", after=(Dependency(job="a"), Dependency(job="b")), after_mode="all")
    cluster.do(DeleteJob, job_id=first.id, suspends=(join.id,))
    cluster.finish(cluster.start(cluster.run(second)))
    return cluster


@scene
def a_foreign_tag_inherits_no_secret_parameter() -> Scene:
    """The step's record lists the parameter as withheld."""
    cluster = Scene()
    parameters = (Parameter(name="PIN", kind="secret"),)
    upstream = cluster.job("a", tags=("ours",), parameters=parameters)
    step = cluster.job(
        "b", tags=("theirs", "ours"), parameters=parameters, after=(Dependency(job="a"),)
    )
    save(cluster, step, foreign_tags=("ours",), needs_own_user=True)
    secrets = (GivenSecret(name="PIN", sealed=b"encrypted"),)
    cluster.finish(cluster.start(cluster.run(upstream, secrets=secrets)))
    return cluster
