# Replicated state: CONTRIBUTING.md says how to change it.
"""What an event is about: an incident for programs, and an open problem for people. Pure."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from croncord.domain.notifications.model import RESOLVING_KINDS, Kind, Notification

ENDED_BY: Final[Mapping[Kind, Kind]] = MappingProxyType(
    {
        "failure": "recovery",
        "lost": "recovery",
        "missed": "recovery",
        "late": "recovery",
        "too_long": "recovery",
        "node_down": "node_up",
        "delayed": "on_time",
        "calendar": "calendar",
        "source_failure": "source_recovery",
        "adoption_problem": "adoption_recovery",
        "cluster_problem": "cluster_recovery",
    }
)
"""The events that report an open problem, each with the event that reports its end."""
_PROBLEMS_OF_RUNS: Final = ("failure", "auto_pause", "deadline", "late", "too_long")
_ROUTINE: Final[frozenset[Kind]] = frozenset({"output", "success", "warning", "unusual"})


def is_routine(notification: Notification) -> bool:
    """Whether every run can cause it although nothing is wrong, so that it yields to alerts."""
    return notification.kind in _ROUTINE and not notification.is_alert_end


def opens_incident(notification: Notification) -> bool:
    """Whether it reports a condition that lasts. A rate limit leaves none in the state."""
    return (
        notification.kind in ENDED_BY
        and notification.reason != "rate_limit"
        and not ends_incident(notification)
    )


def ends_incident(notification: Notification) -> bool:
    if notification.kind == "calendar":
        return not notification.detail
    return notification.kind in RESOLVING_KINDS and not (
        notification.still or notification.leaves_alert_open
    )


def incident_key(notification: Notification) -> str:
    """Return what stays the same from an alert to its end. Incident tools rely on the values."""
    if notification.outage is not None:
        return f"nodes/{notification.outage.id}"
    if notification.cluster_problem is not None:
        return notification.cluster_problem.key
    if notification.adoption:
        return f"adoption/{notification.adoption}"
    about = {
        "no_quorum": f"quorum/{notification.node}",
        "quorum": f"quorum/{notification.node}",
        "delayed": "delay",
        "on_time": "delay",
        "clock": f"clock/{notification.node}",
        "calendar": f"calendar/{notification.calendar}",
        "source_failure": f"source/{notification.git_source}",
        "source_recovery": f"source/{notification.git_source}",
        "approval": f"approval/{notification.run_id}",
    }
    return about.get(notification.kind) or f"job/{notification.job_id}"


def problem_key(alert: Notification) -> str:
    """Return the key of the problem that an alert reports. A job can have several."""
    if alert.kind in ("failure", "lost", "missed"):
        return f"failure/{alert.job_id}"
    if alert.kind in ("late", "too_long"):
        return f"{'deadline' if alert.must_end_by else alert.kind}/{alert.job_id}"
    return incident_key(alert)


def reported_problems(notification: Notification) -> tuple[str, ...]:
    """Return the keys of the problems that an event says are open."""
    if not opens_incident(notification):
        return ()
    pause = (f"auto_pause/{notification.job_id}",) if notification.is_paused else ()
    return (problem_key(notification), *pause, *notification.other_problems)


def problems_of_incident(key: str) -> tuple[str, ...]:
    """Return the keys of all problems that share an `incident_key`, and so end with its end."""
    kind, _, job_id = key.partition("/")
    return tuple(f"{it}/{job_id}" for it in _PROBLEMS_OF_RUNS) if kind == "job" else (key,)
