"""The status of heartbeat jobs, for views, explanations and alerts."""

import logging
import shlex
from collections.abc import Iterator
from datetime import datetime

from croncord.domain.heartbeats import ExpectedPing, expected_ping
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.explanation import when
from croncord.errors import ScheduleError
from croncord.state.state import ClusterState

_log = logging.getLogger(__name__)


def next_ping(state: ClusterState, job: Job) -> ExpectedPing | None:
    return None if job.spec.paused else owed_ping(state, job)


def owed_ping(state: ClusterState, job: Job) -> ExpectedPing | None:
    """Like `next_ping`, but also for a job that was late before its current pause."""
    try:
        return expected_ping(job, state.watches.get(job.id), state.calendars)
    except ScheduleError as error:  # a time zone that only other nodes know
        _log.warning("cannot compute the next ping of %s: %s", job.name, error)
        return None


def next_ping_text(state: ClusterState, job: Job, now: datetime) -> str:
    ping = next_ping(state, job)
    if ping is None:
        return "No ping is expected."
    if ping.late_at <= now:
        return f"The job is late until its next success ping. One was due at {when(ping.at)}."
    if ping.at == ping.late_at:
        return f"A success ping is due by {when(ping.at)}."
    return (
        f"A success ping is due at {when(ping.at)}, with a grace time until {when(ping.late_at)}."
    )


def heartbeat_warnings(state: ClusterState, spec: JobSpec, old: Job | None) -> Iterator[str]:
    if not spec.heartbeat:
        if old is not None and old.spec.has_ping_schedule and spec.schedule != ("@manual",):
            yield "CronCord will run the script on this schedule. Stop the external job first."
        return
    if spec.late_after_seconds is None:
        yield (
            "No alert is sent if the pings stop. Set a schedule, or a period in "
            "expect_within_seconds (--expect-within)."
        )
    purposes = {it.purpose for it in state.addresses.get(old.id, ())} if old else set()
    if old is not None and "report" not in purposes:
        yield (
            "The job has no ping URL. Create one under Ping URLs on the job's page, or with "
            f"`croncord webhook create {shlex.quote(spec.name)} ping --report`."
        )
    if "start" in purposes:
        yield "Webhooks cannot start a heartbeat job. Revoke the job's webhooks."
