"""Planted bugs that show work as succeeded, or drop it in silence. The checker must find each."""

from msgspec import structs

from croncord.domain.jobs import result
from croncord.domain.notifications import alert_rules
from croncord.domain.runs import outcome
from croncord.domain.runs.lifecycle import Reason
from croncord.scheduler import lock_queue, ticks
from croncord.scheduler.pending import assigned_review, concurrency, pending_runs
from croncord.service.runs.request import RunRequest
from croncord.service.runs.workflows import WorkflowService, run_record
from croncord.state.state import ClusterState
from croncord.state.workflows import reruns


def job_state_is_that_of_one_node(patch) -> None:
    """The run with the highest ID stands for all nodes."""
    patch(result, "worst_entry", lambda runs: max(runs, key=lambda it: it.id, default=None))


def wait_result_is_that_of_one_node(patch) -> None:
    """A caller who waits gets the result of the run in the answer."""

    def group(self, run_id):
        run = run_record(self._state_client.state, self._run_history, run_id)
        return outcome.group_outcome([structs.replace(run, shard_count=1)])

    patch(WorkflowService, "group", group)


def workflow_succeeds_with_steps_missing(patch) -> None:
    """A workflow run has succeeded if nothing is active and nothing failed."""
    state = outcome.WorkflowOutcome.state.fget
    lenient = property(lambda self: state(self).replace("incomplete", "succeeded"))
    patch(outcome.WorkflowOutcome, "state", lenient)


def backfill_steps_are_skipped_as_overlap(patch) -> None:
    """The steps that follow a backfill are skipped like scheduled runs."""
    queues = pending_runs.queues
    for place in (assigned_review, concurrency, pending_runs):
        patch(place, "queues", lambda run: queues(run) and not run.inherited.is_backfill)
    _without_alert(patch, lambda run: run.reason is Reason.OVERLAP and run.inherited.is_backfill)


def held_lock_skips_scheduled_run(patch) -> None:
    """Of two jobs with the same lock and schedule, the same one is skipped every time."""
    patch(ticks._JobTicks, "_has_lock_waiter", lambda *_arguments, **_named: True)
    _without_alert(patch, lambda run: run.reason is Reason.LOCK_HELD)


def rerun_loses_upstream_outputs(patch) -> None:
    """A rerun does not know the runs that the original run followed."""
    repetition = reruns._repetition

    def forgetful(state, job, command, new_id):
        run = repetition(state, job, command, new_id)
        return structs.replace(run, upstream="", joined=()) if command.rerun_id else run

    patch(reruns, "_repetition", forgetful)


def reused_key_returns_other_request(patch) -> None:
    """All requests with one idempotency key count as the same request."""
    patch(RunRequest, "digests", lambda *_arguments: ["same"])


def locks_are_ignored(patch) -> None:
    """A run starts although another run holds its lock."""
    patch(lock_queue.LockQueue, "blocker", lambda *_arguments: "")
    patch(ClusterState, "lock_blocker", lambda *_arguments: "")


def dropped_request_is_not_notified(patch) -> None:
    """A manual run that is skipped or replaced causes no alert."""
    _without_alert(patch, lambda run: run.trigger == "manual")


def _without_alert(patch, is_silent) -> None:
    status = alert_rules.status

    def silenced(run):
        return status(run)._replace(alert="none") if is_silent(run) else status(run)

    patch(alert_rules, "status", silenced)
