# Replicated state: CONTRIBUTING.md says how to change it.
"""The commands for runs of external jobs. Below feature level 4, a ping is a `ReportRun`."""

from typing import Literal

import msgspec

from croncord.domain.model import Instant
from croncord.domain.runs.record import Run
from croncord.state.command import Command, LeaderCommand, Part

PingEvent = Literal["start", "log", "success", "failure"]


class RecordPing(Command, frozen=True, kw_only=True, tag="RecordPing"):
    """Record a request to a ping URL."""

    needs_level = 4

    job_id: str
    address_id: str
    event: PingEvent
    exit_code: int | None = None
    rid: str = ""
    """Digest of the ID that the client gave the run."""
    text: str = ""
    """The end of the request body."""


class AttachPingLog(Command, frozen=True, kw_only=True, tag="AttachPingLog"):
    """Add the log that a node has stored to the record of an external run."""

    needs_level = 4

    run: Run
    """The whole record, with `log` and `replicas`: the state holds only the last few of a job."""


class PingUrlCheck(Part, frozen=True, kw_only=True):
    """A ping URL that has overdue runs, or that no longer exists."""

    address_id: str
    deadlines: dict[str, Instant] = msgspec.field(default_factory=dict)
    """The missed deadlines by run ID. The leader computes them, because that needs time zones."""


class CheckExternalRuns(LeaderCommand, frozen=True, kw_only=True, tag="CheckExternalRuns"):
    """Send the alerts of overdue external runs, and end those that have timed out."""

    needs_level = 4

    checks: tuple[PingUrlCheck, ...]


PingCommand = RecordPing | AttachPingLog | CheckExternalRuns
