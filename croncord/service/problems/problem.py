"""An open problem, as the list describes it."""

from datetime import datetime, timedelta
from typing import Final

import msgspec

from croncord.domain.jobs.result import Acknowledgment
from croncord.domain.notifications.model import ClusterProblem, Notification
from croncord.state.notifications.reports import ProblemAcknowledgment

NOT_DUE: Final = "it has not lasted long enough for an alert"
EVENT_AFTER: Final = timedelta(minutes=9)
"""A problem without an event of its own pages only after this. A chat service is often briefly down."""


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """Something that is wrong now."""

    key: str
    """The kind, then a slash and the subject if there can be several."""
    name: str
    """Of the job, or for example "the calendar holidays"."""
    summary: str
    """Completes a sentence that begins with the name. It quotes no input and no output."""
    label: str = ""
    """Replaces that of its kind."""
    detail: str = ""
    advice: str = ""
    """The command to try first."""
    path: str = "/"
    """The page that leads to the fix."""
    job_id: str = ""
    run_id: str = ""
    nodes: tuple[str, ...] = ()
    """The absent nodes that it is about."""
    since: datetime | None = None
    worsened_at: datetime | None = None
    """When it last spread to more work."""
    cause: str = ""
    """Changes when the problem needs attention again. That of a failure is in its run record."""
    silent_because: str = ""
    """Why it sends no alert, such as "the event late is turned off"; empty if it sends one."""
    is_critical: bool = False
    """Whether its health check fails, whatever the verdict of its kind."""
    acknowledgment: Acknowledgment | ProblemAcknowledgment | None = None

    @property
    def kind(self) -> str:
        return self.key.partition("/")[0]

    @property
    def is_silent(self) -> bool:
        return bool(self.silent_because)

    @property
    def occurrence(self) -> str:
        """An acknowledgment lasts while this stays the same."""
        return f"{self.since.timestamp() if self.since else ''}/{self.cause}"


def channel_alert(problem: Problem, now: datetime) -> Notification | None:
    """Return the event for a channel's problem, for which the state raises none, once it is due.

    The other default channels get it as a `cluster_problem` with the key `channel/NAME`.
    """
    if problem.kind != "channel" or now - (problem.since or now) < EVENT_AFTER:
        return None
    # Only admins may see the detail, which is the channel's response.
    described = ClusterProblem(
        key=problem.key, name=problem.name, summary=problem.summary, advice=problem.advice
    )
    return Notification(
        kind="cluster_problem", at=now, since=problem.since, cluster_problem=described
    )
