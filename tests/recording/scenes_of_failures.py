"""Open failures."""

from datetime import date

from croncord.domain.model import Dependency, ForEach, Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.runs.backfills import Backfill
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened

TODAY, LAST_WEEK = date(2026, 11, 24), date(2026, 11, 17)


def _end_all(cluster: Scene, job_id: str, *states: RunState) -> None:
    for run, state in zip(
        cluster.state.in_order(cluster.state.runs_of_job(job_id)), states, strict=True
    ):
        cluster.wait(1)
        cluster.finish(cluster.start(cluster.look(run.id), run.target or "n2"), state)


@scene
def only_the_same_work_closes_a_failure() -> Scene:
    """Other dates and values leave it open, and an acknowledged one goes with the next success."""
    cluster = listened("chat")
    for recovery in ("auto", "any_success", "same_date"):
        job = cluster.job(recovery, recovery=recovery, must_end_by="1h")
        inputs = (
            {"business_date": TODAY},
            {"business_date": LAST_WEEK, "is_date_given": True},
            {"business_date": TODAY, "environment": {"DRY": "true"}},
        )
        for state in (RunState.FAILED, RunState.SUCCEEDED):
            for fields in inputs:
                cluster.wait(1)
                run = cluster.finish(cluster.start(cluster.run(job, **fields)), state)
            cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id)
    return cluster


@scene
def nodes_items_and_backfill_times_have_entries_of_their_own() -> Scene:
    cluster = listened("chat")
    results = (RunState.FAILED, RunState.SUCCEEDED, RunState.FAILED)
    nodes = cluster.job("nodes", target=Target(every_node=True), pause_after_failures=2)
    cluster.job("join", after=(Dependency(job="nodes"),), after_mode="all")
    items = cluster.job("items", for_each=ForEach(items=("a", "b", "c")))
    for job in (nodes, items):
        for states in (results, results[1:] + results[:1]):
            cluster.run(job)
            _end_all(cluster, job.id, *states)
    cluster.do(RemoveNode, name="n3")
    job = cluster.job("load")
    ticks = (at(-180), at(-120), at(-60))
    cluster.do(Backfill, job_id=job.id, backfill_id="b", ticks=ticks)
    _end_all(cluster, job.id, *results)
    return cluster


@scene
def a_late_success_opens_the_steps_that_were_skipped_for_it() -> Scene:
    cluster = listened("chat")
    job = cluster.job("extract")
    cluster.job("load", after=(Dependency(job="extract"),))
    run = cluster.start(cluster.run(job))
    cluster.conclude(run, RunState.LOST, Reason.NODE_DOWN)
    cluster.finish(run)
    return cluster


@scene
def a_success_for_an_earlier_date_does_not_end_the_alert_of_a_missed_time() -> Scene:
    cluster = listened("chat")
    job = cluster.job("load")
    cluster.tick(job, state=RunState.SKIPPED, reason=Reason.LOCK_HELD, business_date=TODAY)
    cluster.finish(cluster.start(cluster.run(job, business_date=LAST_WEEK, is_date_given=True)))
    assert cluster.state.watches[job.id].trouble
    return cluster


@scene
def an_owed_step_notifies_only_if_its_job_notifies_of_missed_runs() -> Scene:
    cluster = listened("chat")
    job = cluster.job("extract")
    load = cluster.job("load", after=(Dependency(job="extract"),), notify=Notify(on=("failure",)))
    cluster.finish(
        cluster.conclude(cluster.start(cluster.run(job)), RunState.LOST, Reason.NODE_DOWN)
    )
    assert cluster.state.failures.of_job(load.id)
    assert all(it.notice.job == job.name for it in cluster.state.deliveries.values())
    return cluster
