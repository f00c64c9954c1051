# Replicated state: CONTRIBUTING.md says how to change it.
"""What an event is about: an incident for programs, and an open problem for people. Pure."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from croncord.domain.notifications.model import RESOLVING_KINDS, Kind, Notice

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


def opens_incident(notice: Notice) -> bool:
    """Whether it reports a condition that lasts. A rate limit leaves none in the state."""
    return notice.kind in ENDED_BY and notice.reason != "rate_limit" and not ends_incident(notice)


def ends_incident(notice: Notice) -> bool:
    if notice.kind == "calendar":
        return not notice.detail
    return notice.kind in RESOLVING_KINDS and not (notice.still or notice.leaves_alert_open)


def incident_key(notice: Notice) -> str:
    """Return what stays the same from an alert to its end. Incident tools rely on the values."""
    if notice.outage is not None:
        return f"nodes/{notice.outage.id}"
    if notice.cluster_problem is not None:
        return notice.cluster_problem.key
    if notice.adoption:
        return f"adoption/{notice.adoption}"
    about = {
        "no_quorum": f"quorum/{notice.node}",
        "quorum": f"quorum/{notice.node}",
        "delayed": "delay",
        "on_time": "delay",
        "clock": f"clock/{notice.node}",
        "calendar": f"calendar/{notice.calendar}",
        "source_failure": f"source/{notice.git_source}",
        "source_recovery": f"source/{notice.git_source}",
        "approval": f"approval/{notice.run_id}",
    }
    return about.get(notice.kind) or f"job/{notice.job_id}"


def problem_key(alert: Notice) -> str:
    """Return the key of the problem that an alert reports. A job can have several."""
    if alert.kind in ("failure", "lost", "missed"):
        return f"failure/{alert.job_id}"
    if alert.kind in ("late", "too_long"):
        return f"{'deadline' if alert.must_end_by else alert.kind}/{alert.job_id}"
    return incident_key(alert)
