"""Deadlines without a success, and skips that last."""

from croncord.domain.model import Dependency, ExitCodes, ForEach, Job, Target, WaitCondition
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.state.notifications.timed_alerts import MissedDeadline, RaiseAlarms
from croncord.state.runs.backfills import Backfill
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened


def _miss_deadline(cluster: Scene, job_id: str, run: Run) -> bool:
    cluster.wait(60)
    missed = MissedDeadline(job_id=job_id, due=run.nominal_time, at=cluster.now, run_id=run.id)
    return bool(cluster.do(RaiseAlarms, missed_deadlines=(missed,)).value)


def _unmet(cluster: Scene, job: Job) -> list[str]:
    alert_state = cluster.state.watches.get(job.id)
    return [it.run_id for it in alert_state.unmet] if alert_state else []


def _fail(cluster: Scene, job: Job) -> Run:
    return cluster.finish(cluster.claim(cluster.tick(job, "n2")), RunState.FAILED)


def _notified(cluster: Scene) -> list[str]:
    return [it.notice.job for it in cluster.state.deliveries.values()]


@scene
def a_missed_deadline_settles_earlier_times_but_no_later_one() -> Scene:
    """The cause is a skipped run. A job without a deadline, or that does not exist, is ignored."""
    cluster = listened("chat")
    job = cluster.job("a", must_end_by="1m", overlap="allow", notify=Notify(on=("missed",)))
    _fail(cluster, job)
    skipped = cluster.tick(job, state=RunState.SKIPPED, reason=Reason.OVERLAP)
    later = _fail(cluster, job)
    active = cluster.tick(job)
    for job_id in ("id-gone", cluster.job("plain").id):
        assert not _miss_deadline(cluster, job_id, skipped)
    assert _miss_deadline(cluster, job.id, skipped)
    assert _unmet(cluster, job) == [later.id]
    assert _miss_deadline(cluster, job.id, active)
    return cluster


@scene
def nothing_to_do_waives_the_deadlines_of_its_own_time() -> Scene:
    """So does a skip by a calendar. An idle repetition waives none."""
    cluster = Scene()
    first = cluster.job("a", must_end_by="1h", exit_codes=ExitCodes(nothing=(99,)))
    last = cluster.job("b", must_end_by="1h", after=(Dependency(job="a"),))
    kept, waived = _fail(cluster, first), _fail(cluster, first)
    cluster.tick(first, state=RunState.SKIPPED, reason=Reason.CALENDAR)
    assert _unmet(cluster, first) == [kept.id, waived.id]
    for name, fire_dependents in (("alone", False), ("workflow", True)):
        fields = {"ticks": (waived.nominal_time,), "fire_dependents": fire_dependents}
        cluster.do(Backfill, job_id=first.id, backfill_id=name, **fields)
        run = cluster.start(*cluster.state.runs_of_job(first.id))
        cluster.finish(run, RunState.FAILED, exit_code=99)
    assert _unmet(cluster, last) == [kept.id, waived.id]
    return cluster


@scene
def a_node_meets_only_its_own_deadline() -> Scene:
    """A failure of a paused job leaves none unmet."""
    cluster = Scene()
    fields = {"must_end_by": "1h", "exit_codes": ExitCodes(nothing=(99,))}
    job = cluster.job("a", target=Target(every_node=True), **fields)
    cluster.run(job)
    failed, good, idle = cluster.state.in_order(cluster.state.runs_of_job(job.id))
    cluster.finish(cluster.start(failed, failed.target), RunState.FAILED)
    cluster.finish(cluster.start(good, good.target))
    assert _unmet(cluster, job) == [failed.id]
    cluster.finish(cluster.start(idle, idle.target), RunState.FAILED, exit_code=99)
    paused = cluster.job("paused", paused=True, **fields)
    cluster.finish(cluster.start(cluster.run(paused)), RunState.FAILED)
    assert not _unmet(cluster, paused)
    return cluster


@scene
def a_skip_alerts_if_an_active_run_is_stuck() -> Scene:
    """Delayed, unapproved, waiting and backfill runs, and those of other nodes, are not stuck."""
    cluster = listened("chat")
    files = (WaitCondition(file="/in/a"),)
    cluster.run(cluster.job("delayed"), run_at=at(86400))
    cluster.run(cluster.job("unapproved", approver="admin"))
    cluster.run(cluster.job("waiting", wait_for=files))
    cluster.do(Backfill, job_id=cluster.job("backfill").id, backfill_id="b", ticks=(at(-60),))
    cluster.run(cluster.job("elsewhere", target=Target(every_node=True)), node="n1")
    cluster.run(cluster.job("group", for_each=ForEach(items=("a", "b"))))
    cluster.run(cluster.job("stuck"))
    cluster.wait(3601)
    for job in [*cluster.state.jobs.values()]:
        target = "n2" if job.name == "elsewhere" else ""
        cluster.tick(job, state=RunState.SKIPPED, reason=Reason.OVERLAP, target=target)
    assert _notified(cluster) == ["unapproved", "group", "stuck"]  # the first asks for approval
    return cluster


@scene
def a_full_queue_alerts_at_once_if_the_job_waits() -> Scene:
    cluster = listened("chat")
    for name, wait_for in (("plain", ()), ("waits", (WaitCondition(file="/in/a"),))):
        job = cluster.job(name, wait_for=wait_for)
        cluster.tick(job, state=RunState.SKIPPED, reason=Reason.QUEUE_FULL)
    assert _notified(cluster) == ["waits"]
    return cluster


@scene
def a_failure_after_a_later_success_leaves_no_deadline_unmet() -> Scene:
    cluster = Scene()
    job = cluster.job("a", must_end_by="1h", overlap="allow")
    slow = cluster.claim(cluster.tick(job, "n2"))
    cluster.finish(cluster.claim(cluster.tick(job, "n2")))
    cluster.finish(slow, RunState.FAILED)
    assert not _unmet(cluster, job)
    return cluster
