# Replicated state: CONTRIBUTING.md says how to change it.
"""The notification that asks for the approval of a run."""

from datetime import datetime

import msgspec

from croncord.domain.model import Job
from croncord.domain.runs.approval_text import input_lines, option_lines
from croncord.domain.runs.record import Run
from croncord.state.notifications.alerts import run_notification
from croncord.state.notifications.outbox import notify_job
from croncord.state.state import ClusterState

_INPUT_CHARACTERS = 80
_INPUTS_MAX = 40


def notify_approval_needed(state: ClusterState, job: Job, run: Run, at: datetime) -> None:
    """Queue the notification for a run that needs approval."""
    if run.approval is None or job.spec.notify.muted:
        return
    until = f"{run.approval.until:%Y-%m-%d %H:%M} UTC"
    notification = run_notification(run, job, at, kind="approval")
    detail = _approval_request(run, until)
    notify_job(state, job, msgspec.structs.replace(notification, detail=detail), at)


def _approval_request(run: Run, until: str) -> str:
    secrets = [it.name for it in run.secrets]
    files = run.given.names if run.given else {}
    lines = input_lines(run.environment, secrets, files, _INPUT_CHARACTERS)
    if len(lines) > _INPUTS_MAX:
        lines[_INPUTS_MAX:] = [f"… and {len(lines) - _INPUTS_MAX} more; see the run's page"]
    head = f"{run.by or 'An upstream job'} requested this run. The request expires at {until}."
    day = run.business_date if run.business_date != run.nominal_time.date() else None
    is_released = run.wait is not None and run.wait.end == "released"
    return "\n".join((head, *option_lines(day, is_released=is_released), *lines))
