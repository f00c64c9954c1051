"""The open failures of items and of moved steps."""

from msgspec.structs import replace

from croncord.domain.model import Dependency, ExitCodes, ForEach, Job, Rollout, Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.group_verdict import Tally
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Messages, Run
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.groups.repeating import GroupRepetition
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_gaps import rerun
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_rollouts import members


def _run_group(cluster: Scene, job: Job, *failing: str, **fields) -> list[Run]:
    cluster.wait(1)
    cluster.run(job, **fields)
    ended = []
    for run in members(cluster, job):
        state = RunState.FAILED if run.item in failing else RunState.SUCCEEDED
        ended.append(cluster.finish(cluster.start(run), state, messages=Messages(warnings=("x",))))
    return ended


def _failed_items(cluster: Scene) -> list[str]:
    return sorted(it.work.item for it in cluster.state.failures.values())


@scene
def a_complete_group_closes_the_items_that_left_the_list() -> Scene:
    """The failure for other values stays open."""
    cluster = Scene()
    job = cluster.job("load", for_each=ForEach(items=("a", "typo")))
    _run_group(cluster, job, "typo")
    _run_group(cluster, job, "typo", environment={"DRY": "true"})
    _run_group(cluster, cluster.job("load", for_each=ForEach(items=("a", "b"))))
    assert _failed_items(cluster) == ["typo"]
    return cluster


@scene
def a_tolerated_failure_stays_open_until_it_is_acknowledged() -> Scene:
    """The group warns only if the job notifies of failures."""
    cluster = listened("chat")
    fields = {"for_each": ForEach(items=("a", "b")), "rollout": Rollout(max_failures=1)}
    _run_group(cluster, cluster.job("load", **fields), "a")
    job = cluster.job("load", notify=Notify(on=("missed",)), **fields)
    failed, _ = _run_group(cluster, job, "a")
    assert [it.notice.kind for it in cluster.state.deliveries.values()] == ["warning"]
    assert _failed_items(cluster) == ["a"]
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=failed.id)
    _run_group(cluster, cluster.job("load", for_each=ForEach(items=("b", "c"))))
    assert not cluster.state.failures
    return cluster


@scene
def a_continued_group_closes_only_the_items_that_did_work() -> Scene:
    """An item finds nothing to do and then succeeds. Another group's item stays open."""
    cluster = Scene()
    codes = ExitCodes(nothing=(99,))
    job = cluster.job("load", for_each=ForEach(items=("a", "b")), exit_codes=codes)
    run, kept = _run_group(cluster, job, "a")
    _run_group(cluster, job, "b", environment={"DRY": "true"})
    group = GroupRepetition(id=run.group, item="a", kept=Tally().with_run(kept))
    run = cluster.start(rerun(cluster, run, group=group))
    run = cluster.finish(run, RunState.FAILED, exit_code=99)
    assert _failed_items(cluster) == ["a", "b"]
    run = rerun(cluster, run, group=group, fire_dependents=False)
    cluster.finish(cluster.start(run))
    assert _failed_items(cluster) == ["b"]
    return cluster


@scene
def a_step_after_a_moved_job_replaces_the_failed_step() -> Scene:
    """The upstream job ran on every node and now runs once. The failure closes."""
    cluster = Scene()
    extract = cluster.job("extract", target=Target(every_node=True, nodes=("n2",)))
    load = cluster.job("load", after=(Dependency(job="extract"),))
    first = cluster.finish(cluster.start(cluster.run(extract)))
    cluster.finish(cluster.start(*cluster.state.runs_of_job(load.id)), RunState.FAILED)
    cluster.job("extract")
    cluster.finish(cluster.start(rerun(cluster, replace(first, target=""))))
    cluster.finish(cluster.start(*cluster.state.runs_of_job(load.id)))
    assert not cluster.state.failures
    return cluster
