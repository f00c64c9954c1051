"""Where job notifications go, according to a node's copy of the state."""

from collections.abc import Iterator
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
    return bool(state.channels) and any(failure_channels(state))


def failure_channels(state: ClusterState) -> Iterator[str]:
    """Yield the channels that receive job failures, with duplicates."""
    rule = state.notify_rule
    if "failure" in rule.on:
        yield from rule.channels
        for route in rule.routes:
            yield from route.channels
    for job in state.jobs.values():
        if (job.spec.notify.channels or job.spec.notify.on) and "failure" in kinds_of(job, rule):
            yield from channels_of(job, rule)
