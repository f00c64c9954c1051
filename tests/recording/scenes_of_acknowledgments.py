"""Acknowledgments that only silence."""

from croncord.domain.runs.lifecycle import RunState
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import PauseJob
from croncord.state.notifications.reports import AcknowledgeProblem
from croncord.state.quiet.commands import EndQuiet
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened

DAY = 86400


def fail(cluster: Scene, job, key: str, **fields):
    return cluster.finish(cluster.start(cluster.run(job, key, **fields)), RunState.FAILED)


@scene
def a_success_removes_only_the_failures_that_were_given_up() -> Scene:
    """The plain run is expected again, and the one with a variable is not."""
    cluster = listened("program")
    job = cluster.job("load", expect_within_seconds=7 * DAY)
    for run in (fail(cluster, job, "a"), fail(cluster, job, "b", environment={"PART": "1"})):
        cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id, note="known")
        cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id)
    cluster.finish(cluster.start(cluster.run(job, "c", environment={"PART": "2"})))
    return cluster


@scene
def given_up_work_is_a_new_problem_after_an_undo_or_another_failure() -> Scene:
    cluster = listened("program")
    job = cluster.job("load")
    run = fail(cluster, job, "a")
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id)
    cluster.wait(2 * DAY)
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id, undo=True)
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id)
    run = fail(cluster, job, "b")
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id)
    cluster.finish(cluster.start(cluster.run(job, "c", environment={"PART": "2"})))
    return cluster


@scene
def an_acknowledgment_for_any_error_covers_other_work_until_its_end() -> Scene:
    cluster = listened("program")
    job = cluster.job("load")
    run = fail(cluster, job, "a")
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id, any_error=True, until=at(60))
    cluster.do(AcknowledgeProblem, key=f"late/{job.id}", occurrence="", until=at(60))
    fail(cluster, job, "b", environment={"PART": "1"})
    cluster.wait(60)
    cluster.do(EndQuiet, failures=tuple(cluster.state.failures), problems=(f"late/{job.id}",))
    return cluster


@scene
def a_note_keeps_the_terms_and_a_resumed_job_keeps_its_failure() -> Scene:
    cluster = listened("program")
    job = cluster.job("load", expect_within_seconds=7 * DAY)
    run = fail(cluster, job, "a")
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id, until=at(60))
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id, note="known")
    cluster.do(PauseJob, job_id=job.id, paused=True)
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id)
    cluster.do(PauseJob, job_id=job.id, paused=False)
    fail(cluster, job, "b")
    return cluster
