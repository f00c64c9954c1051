"""Where job notifications go, according to a node's copy of the state."""

from typing import NamedTuple

from croncord.domain.model import Job
from croncord.domain.notifications.routing import channels_of, kinds_of
from croncord.state.state import ClusterState


class Recipients(NamedTuple):
    """A job's channels after defaults and routing rules, and the events that they receive."""

    channels: tuple[str, ...]
    events: tuple[str, ...]


def recipients(state: ClusterState, job: Job) -> Recipients:
    return Recipients(channels_of(job, state.notify_rule), kinds_of(job, state.notify_rule))


def reports_failures(state: ClusterState) -> bool:
    """Whether any channel receives job failures."""
    rule = state.notify_rule
    if "failure" in rule.on and (rule.channels or rule.routes):
        return True
    return bool(state.channels) and any(
        "failure" in kinds_of(job, rule) and channels_of(job, rule)
        for job in state.jobs.values()
        if job.spec.notify.channels or job.spec.notify.on
    )
