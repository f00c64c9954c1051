"""Finds the node alert that explains a job's missed and lost runs.

Such runs are only a line in the channel's next message. A node alert never replaces a late alert or
a deadline alert. If the job's script fails afterward, that is a new problem, which is sent at once.

An alert stands for a job's runs only if they needed that node, the channel has received the alert,
and the alert named the job, which has not been edited since.
"""

from collections.abc import Iterable

from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.model import Job
from croncord.domain.notifications.model import Notification
from croncord.domain.runs.lifecycle import Reason
from croncord.scheduler.admission import Admission, Requirements
from croncord.state.notifications.node_alerts import NODE_ALERTS, is_down
from croncord.state.state import ClusterState


class NeededNodes:
    """Serves one comparison."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._admission = Admission.from_reports(state)
        self._alerts = {
            name: alert
            for alert in NODE_ALERTS.of(state).values()
            if alert.outage
            for name in alert.outage.nodes
            if is_down(state, name)
        }

    def alert_of(self, job_id: str) -> Notification | None:
        """Return the newest of the open alerts that explain all of a job's failures, if they do."""
        job = self._state.jobs.get(job_id)
        if job is None or not self._alerts:
            return None
        found = []
        for failure in self._state.failures.of_job(job_id):
            if failure.acknowledgment is None:
                name = next((it for it in self._nodes(job, failure) if it in self._alerts), None)
                if name is None:
                    return None
                found.append(self._alerts[name])
        return max(found, key=lambda it: it.at, default=None)

    def _nodes(self, job: Job, failure: OpenFailure) -> Iterable[str]:
        """Return the nodes of which the run lacked one."""
        run = failure.run
        if failure.silence:
            return [failure.silence.node]
        if run.reason not in (Reason.NODE_DOWN, Reason.UNREPORTED):
            return []
        if run.target:
            return [run.target]
        if run.state == "lost":
            record = self._state.lost.get(run.id)
            return [record.node] if record and record.node else []
        return (it.name for it in self._admission.eligible(Requirements.of(self._state, job)))


def names_job(state: ClusterState, alert: Notification | None, job: Job | None) -> bool:
    """Whether an alert has named the job. A later edit may have changed its nodes or its route."""
    if alert is None or alert.outage is None or job is None:
        return False
    changed_at = max(job.updated_at, state.notify_rule.updated_at or job.updated_at)
    return job.name in alert.outage.jobs and changed_at <= alert.at
