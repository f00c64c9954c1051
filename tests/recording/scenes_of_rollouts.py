"""Rolling runs."""

from croncord.domain.model import Dependency, ForEach, Rollout
from croncord.domain.runs.group_verdict import Tally
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Inherited
from croncord.state.groups.kills import KillGroup
from croncord.state.groups.repeating import GroupRepetition, RepeatedMember
from croncord.state.runs.claims import Claim
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


def begun(rollout: Rollout, **fields):
    """Return a cluster, a job with a dependent, and the three members of its first group."""
    cluster = listened("chat")
    job = cluster.job("roll", for_each=ForEach(items=("a", "b", "c")), rollout=rollout, **fields)
    cluster.job("next", after=(Dependency(job="roll"),))
    cluster.run(job)
    return cluster, job, members(cluster, job)


def members(cluster: Scene, job):
    return sorted(cluster.state.runs_of_job(job.id), key=lambda run: run.shard_index)


@scene
def rollout_stops_and_is_continued() -> Scene:
    """The second member fails, and the last two are repeated."""
    cluster, job, (a, b, c) = begun(Rollout(first=1, batch="50%", pause_seconds=5, max_failures=0))
    cluster.assign(b, "n2")
    cluster.finish(cluster.start(a))
    cluster.wait(5)
    cluster.finish(cluster.start(b), RunState.FAILED)
    others = (RepeatedMember(run_id=c.id, shard_index=2, item="c"),)
    cluster.do(
        ContinueFlow,
        job_id=job.id,
        failed_run=b.id,
        flow=a.id,
        nominal_time=a.nominal_time,
        shard_index=1,
        shard_count=3,
        inherited=Inherited(generation=1),
        group=GroupRepetition(
            id=a.group, item="b", others=others, kept=Tally(counts={"succeeded": 1})
        ),
    )
    for run in members(cluster, job):
        cluster.finish(cluster.start(run))
    return cluster


@scene
def lost_member_reconnects_and_its_failure_is_tolerated() -> Scene:
    """The member that took its place loses its turn."""
    cluster, _, (a, *others) = begun(Rollout(batch=1, max_failures=1))
    a = cluster.start(a)
    cluster.conclude(a, RunState.LOST, Reason.NODE_DOWN)
    cluster.do(ReconnectRuns, node=a.node, claims=(Claim(run_id=a.id, attempt=1),))
    cluster.finish(a, RunState.FAILED)
    for run in others:
        cluster.finish(cluster.start(run))
    return cluster


@scene
def groups_are_skipped_replaced_and_killed() -> Scene:
    """Later groups meet a running one under each policy."""
    cluster, job, (a, *_) = begun(Rollout(batch=1))
    a = cluster.start(a)
    for policy in ("skip", "queue_all", "replace"):
        cluster.wait(1)
        newest = cluster.run(
            cluster.job("roll", for_each=job.spec.for_each, overlap=policy), policy
        )
    cluster.finish(a, RunState.KILLED)
    for _ in range(2):
        cluster.do(KillGroup, job_id=job.id, group=newest.group)
    return cluster
