# Replicated state: CONTRIBUTING.md says how to change it.
"""The command that reports rejected requests to a webhook or ping URL."""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.notifications.model import Notice
from croncord.domain.notifications.routing import channels_of, kinds_of
from croncord.domain.runs.record import run_id
from croncord.state.access_commands import RecordThrottling
from croncord.state.alerts import post
from croncord.state.job_addresses_apply import use_job_address
from croncord.state.state import ClusterState, Outcome

REPORT_INTERVAL: Final = timedelta(hours=1)


def was_reported(address: JobAddress, now: datetime) -> bool:
    """Whether a recent report covers a request that is rejected now."""
    return address.throttled_at is not None and abs(now - address.throttled_at) < REPORT_INTERVAL


def record_throttling(state: ClusterState, command: RecordThrottling) -> Outcome:
    """Mark the URL and notify the job's channels, once an hour however many nodes report it."""
    job, at = state.jobs.get(command.job_id), command.at
    known = state.addresses.get(command.job_id, ())
    address = next((it for it in known if it.id == command.address_id), None)
    if job is None or address is None or was_reported(address, at):
        return Outcome(None)
    use_job_address(state, job.id, address.id, throttled_at=at)
    if "missed" not in kinds_of(job, state.notify_rule):
        return Outcome(None)
    source, what = ("webhook", "webhook") if address.purpose == "start" else ("ping", "ping URL")
    notice = Notice(
        kind="missed",
        at=at,
        job_id=job.id,
        job=job.name,
        source=source,
        reason="rate_limit",
        detail=f'The {what} "{address.name}" exceeded {command.limit} requests per minute, and '
        f"requests were rejected with HTTP 429. Slow down the sender, or raise {source}_rate_limit. "
        "Further rejections are not reported for one hour.",
    )
    for channel in channels_of(job, state.notify_rule):
        if channel in state.channels:
            post(state, run_id(job.id, at, f"throttled:{address.id}", channel), channel, notice, at)
    return Outcome(None)
