# Replicated state: CONTRIBUTING.md says how to change it.
"""The event `output`, which takes the place of cron's `MAILTO`."""

from collections.abc import Iterable
from datetime import datetime

from croncord.domain.notifications.routing import kinds_of
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.state.notifications.alerts import notify_result, result_notification
from croncord.state.state import ClusterState


def notify_output(state: ClusterState, rows: Iterable[Run], at: datetime) -> None:
    """Queue the event for the finished runs that printed something."""
    for row in rows:
        job = state.jobs.get(row.job_id)
        if job and "output" in kinds_of(job, state.notify_rule) and _has_printed(row):
            notify_result(state, job, row, result_notification(state, job, row, at, "output"))


def _has_printed(row: Run) -> bool:
    # An excerpt may hold only CronCord's own notes. A ping's log is attached after its result.
    return bool(row.excerpt if row.trigger is Trigger.ELSEWHERE else row.log.bytes)
