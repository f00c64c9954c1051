# Replicated state: CONTRIBUTING.md says how to change it.
"""Notifications about conflicts and unfinished handovers."""

from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.notifications.model import MISSING_ENTRIES, MISSING_ENTRY, Notification
from croncord.state.adoptions.table import Adoption
from croncord.state.notifications.outbox import notify_cluster, notify_job
from croncord.state.state import ClusterState

_CHANGES: Final = {"": "changed", "entry": MISSING_ENTRY, "all": MISSING_ENTRIES}


def notified_job(state: ClusterState, key: str) -> Job | None:
    """Return the job whose channels get the alerts, even if it was deleted since the alert."""
    return state.job_or_deleted(key)


def alert_notification(state: ClusterState, adoption: Adoption, at: datetime) -> Notification:
    """Describe an adoption's open alert."""
    job = notified_job(state, adoption.key)
    conflict = _CHANGES[adoption.missing] if adoption.is_changed else "conflict"
    return Notification(
        kind="adoption_problem",
        at=at,
        adoption=adoption.key,
        job_id=job.id if job else "",
        job=job.name if job else "",
        node=adoption.node,
        reason=conflict if adoption.has_conflict else "unfinished",
        detail=adoption.alert,
    )


def notify_adoption(state: ClusterState, old: Adoption | None, new: Adoption, at: datetime) -> None:
    """Queue a notification if the change opens or ends the adoption's alert."""
    if new.alert and not (old and old.alert):
        notification = alert_notification(state, new, at)
    elif old and old.alert and not new.alert:
        ended = alert_notification(state, old, at)
        notification = replace(ended, kind="adoption_recovery", detail=_outcome(state, old, new))
    else:
        return
    if notification.reason == MISSING_ENTRIES:
        return  # the leader sends one alert for the whole host, and its end
    job = notified_job(state, new.key)
    if job is None:
        notify_cluster(state, notification, f"{notification.kind}:{new.key}", at)
    elif not job.spec.notify.muted:
        notify_job(state, job, notification, at)


def _outcome(state: ClusterState, old: Adoption, adoption: Adoption) -> str:
    """Explain the end of an alert, which does not mean that the request has succeeded."""
    if adoption.node not in state.nodes:
        return "the node was removed from the cluster, so its entry can no longer be checked"
    if adoption.problem:
        action = "release" if adoption.is_owned else "adoption"
        return f"the {action} has not succeeded: {adoption.problem}"
    if adoption.is_owned and adoption.key not in state.jobs:
        return "the job was deleted"
    if old.is_changed and adoption.is_owned:
        return _outcome_of_change(state.jobs[adoption.key], adoption)
    return "the job owns the entry" if adoption.is_owned else "the entry is not adopted"


def _outcome_of_change(job: Job, adoption: Adoption) -> str:
    if job.spec.paused:
        return "the job is paused"
    baseline = adoption.entry.baseline
    return "the job is kept as it is" if baseline and baseline.kept else "the job matches the entry"
