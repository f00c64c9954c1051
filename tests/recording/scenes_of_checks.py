"""Health checks that keep failing."""

from msgspec.structs import replace

from croncord.domain.notifications.model import ClusterProblem, Notify
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.cluster_problems import SetClusterProblem
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_jobs import webhook
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_problems import deliver


@scene
def the_problem_of_a_job_goes_to_its_channels_unless_it_is_muted() -> Scene:
    cluster = listened("program")
    cluster.do(PutChannel, channel=webhook("team"))
    for name, notify in (("a", Notify(channels=("team",))), ("b", Notify(muted=True))):
        job = cluster.job(name, notify=notify)
        problem = ClusterProblem(
            key=f"no_node/{job.id}", name=name, summary="has no node", job_id=job.id
        )
        cluster.do(SetClusterProblem, problem=problem)
        deliver(cluster)
        cluster.do(SetClusterProblem, problem=replace(problem, summary="has one"), has_ended=True)
    return cluster
