"""Onboarding checklist: a first run, more nodes, and a channel for failure notifications."""

from typing import NamedTuple

from croncord.service.auth.rbac import Caller
from croncord.state.state import ClusterState

SCRIPT = (
    'echo "Hello from $CRONCORD_NODE"\nfor i in 5 4 3 2 1; do echo "$i"; sleep 1; done\nuname -a\n'
)
SCHEDULE = "*/5 * * * *"
_JOBS_MAX = 3
"""The checklist is hidden if there are more jobs than this."""


class FirstSteps(NamedTuple):
    """Progress of the checklist."""

    has_run: bool
    nodes: int
    has_channel: bool
    script: str = SCRIPT
    schedule: str = SCHEDULE


def is_beginning(caller: Caller, jobs: int) -> bool:
    """Whether the checklist is relevant to the caller."""
    return jobs <= _JOBS_MAX and caller.may_some_job("edit")


def first_steps(
    state: ClusterState, *, has_run: bool, nodes: int, has_alerts: bool
) -> FirstSteps | None:
    """Return the checklist, or None if it is complete."""
    is_done = has_run and nodes > 1 and has_alerts
    return None if is_done else FirstSteps(has_run, nodes, bool(state.channels))
