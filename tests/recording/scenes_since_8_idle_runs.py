"""Runs with nothing to do, and blocked queues, since feature level 8."""

from croncord.domain.model import ExitCodes
from croncord.domain.runs.lifecycle import RunState
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def a_run_with_nothing_to_do_repairs_no_failure_of_any_job() -> Scene:
    cluster = listened("chat")
    job = cluster.job("monthly", exit_codes=ExitCodes(nothing=(99,)))
    for number, code in enumerate((99, 1, 99, 1, 99)):
        run = cluster.start(cluster.run(job, str(number)))
        cluster.finish(run, RunState.FAILED, exit_code=code)
        cluster.wait(1)
    cluster.finish(cluster.start(cluster.run(job, "work")))
    return cluster


@scene
def a_long_run_of_a_queue_all_job_needs_a_scheduled_run_behind_it() -> Scene:
    cluster = listened("program")
    job = cluster.job("load", overlap="queue_all")
    slow = cluster.start(cluster.run(job, "slow"))
    cluster.wait(3700)
    cluster.run(job, "manual")
    cluster.do(RaiseAlarms, too_long=(slow.id,))
    assert not cluster.state.deliveries
    return cluster
