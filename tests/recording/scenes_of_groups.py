"""Late results and stops of run groups."""

from croncord.domain.model import ForEach, Rollout
from croncord.domain.runs.group_verdict import Tally
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Inherited, Run
from croncord.state.groups.group import GROUPS
from croncord.state.groups.repeating import GroupRepetition
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_rollouts import begun, members


def _lose(cluster: Scene, run: Run) -> Run:
    return cluster.conclude(cluster.start(run), RunState.LOST, Reason.NODE_DOWN)


def _continue(cluster: Scene, run: Run, kept: Tally, **fields) -> Run:
    same = {name: getattr(run, name) for name in ("job_id", "nominal_time", "shard_index")}
    return cluster.do(
        ContinueFlow,
        failed_run=run.id,
        flow=run.flow_id,
        shard_count=run.shard_count,
        inherited=Inherited(generation=1),
        group=GroupRepetition(id=run.group, item=run.item, kept=kept),
        **same | fields,
    ).value


def _kinds(cluster: Scene) -> list[str]:
    return [it.notice.kind for it in cluster.state.deliveries.values() if it.notice.job == "roll"]


@scene
def late_results_correct_a_group_that_has_ended() -> Scene:
    """The group is kept until its last lost member has reported."""
    cluster, _, (first, second, third) = begun(Rollout())
    cluster.finish(cluster.start(first))
    lost = [_lose(cluster, it) for it in (second, third)]
    for run in lost:
        assert GROUPS.of(cluster.state)[run.group].has_ended
        cluster.finish(run)
    assert not GROUPS.of(cluster.state)
    assert _kinds(cluster) == ["lost", "recovery"]
    return cluster


@scene
def a_late_result_does_not_count_in_a_continued_group() -> Scene:
    """One arrives while the group runs again, and one after its end."""
    cluster, _, runs = begun(Rollout())
    first, second, third = (_lose(cluster, it) for it in runs)
    again = _continue(
        cluster, first, Tally().with_run(second).with_run(third), fire_dependents=False
    )
    before = GROUPS.of(cluster.state)[first.group]
    cluster.finish(second)
    assert GROUPS.of(cluster.state)[first.group] == before
    cluster.finish(cluster.start(again))
    cluster.finish(third)
    assert not GROUPS.of(cluster.state)
    return cluster


@scene
def a_stopped_rollout_alerts_once() -> Scene:
    """The members that are running at the stop fail too."""
    cluster, _, runs = begun(Rollout(max_failures=0))
    for run in [cluster.start(it) for it in runs]:
        cluster.finish(run, RunState.FAILED)
    assert _kinds(cluster) == ["failure"]
    return cluster


@scene
def a_scheduled_time_becomes_a_group() -> Scene:
    cluster = Scene()
    job = cluster.job("load", for_each=ForEach(items=("a", "b")))
    cluster.tick(job)
    assert [it.item for it in members(cluster, job)] == ["a", "b"]
    return cluster
