# Replicated state: CONTRIBUTING.md says how to change it.
"""Webhooks and ping URLs, and alerts about their rate limits."""

from datetime import datetime, timedelta
from typing import Final

import msgspec

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.notifications.model import Notification
from croncord.domain.notifications.routing import kinds_of
from croncord.domain.runs.record import run_id
from croncord.state.audit import job_audit
from croncord.state.command import AuditText, Command
from croncord.state.notifications.outbox import post, route_event
from croncord.state.runs.starting import refuse_start
from croncord.state.state import ClusterState, Outcome, refuse

ADDRESSES_OF_JOB_MAX = 50


class PutJobAddress(Command[JobAddress], frozen=True, kw_only=True, tag="PutJobAddress"):
    """Add a webhook or ping URL to a job."""

    job_id: str
    made: JobAddress

    def apply(self, state: ClusterState) -> Outcome[JobAddress]:
        made = self.made
        if self.job_id not in state.jobs:
            return refuse("not_found", "the job no longer exists")
        if made.purpose == "start" and (refusal := refuse_start(state.jobs[self.job_id].spec)):
            return refusal
        known = state.addresses.get(self.job_id, ())
        if any(address.name == made.name for address in known):
            return refuse(
                "conflict", f"the job already has a webhook or ping URL named {made.name!r}", "name"
            )
        if len(known) >= ADDRESSES_OF_JOB_MAX:
            return refuse(
                "conflict",
                f"the job has reached the limit of {len(known)} webhooks and ping URLs; revoke one first",
            )
        state.addresses[self.job_id] = (*known, made)
        return Outcome(made)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return job_audit(state, self.job_id, "job.address", self.made.name)


class WithdrawJobAddress(Command[JobAddress], frozen=True, kw_only=True, tag="WithdrawJobAddress"):
    """Revoke a job's webhook or ping URL."""

    job_id: str
    address_id: str

    def apply(self, state: ClusterState) -> Outcome[JobAddress]:
        known = state.addresses.get(self.job_id, ())
        kept = tuple(address for address in known if address.id != self.address_id)
        if len(kept) == len(known):
            return refuse("not_found", "the job has no such webhook or ping URL")
        if kept:
            state.addresses[self.job_id] = kept
        else:
            del state.addresses[self.job_id]
        return Outcome(next(address for address in known if address.id == self.address_id))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        address = outcome.value
        name = address.name if isinstance(address, JobAddress) else self.address_id
        return job_audit(state, self.job_id, "job.withdraw-address", name)


def use_job_address(state: ClusterState, job_id: str, address_id: str, **changes: object) -> bool:
    """Record a use of a webhook or ping URL. Return whether it exists."""
    known = state.addresses.get(job_id, ())
    if all(address.id != address_id for address in known):
        return False
    state.addresses[job_id] = tuple(
        msgspec.structs.replace(address, **changes) if address.id == address_id else address
        for address in known
    )
    return True


REPORT_INTERVAL: Final = timedelta(hours=1)


def was_reported(address: JobAddress, now: datetime) -> bool:
    """Whether a recent report covers a request that is rejected now."""
    return address.throttled_at is not None and abs(now - address.throttled_at) < REPORT_INTERVAL


class RecordThrottling(Command[None], frozen=True, kw_only=True, tag="RecordThrottling"):
    """Record that the rate limit rejected a request to a webhook or ping URL, and send an alert."""

    job_id: str
    address_id: str
    limit: int
    """Requests per minute."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Mark the URL and notify the job's channels, once an hour however many nodes report it."""
        job = state.jobs.get(self.job_id)
        at = self.at
        known = state.addresses.get(self.job_id, ())
        address = next((it for it in known if it.id == self.address_id), None)
        if job is None or address is None or was_reported(address, at):
            return Outcome(None)
        use_job_address(state, job.id, address.id, throttled_at=at)
        if "missed" not in kinds_of(job, state.notify_rule):
            return Outcome(None)
        source, what = (
            ("webhook", "webhook") if address.purpose == "start" else ("ping", "ping URL")
        )
        notification = Notification(
            kind="missed",
            at=at,
            job_id=job.id,
            job=job.name,
            source=source,
            reason="rate_limit",
            detail=f'The {what} "{address.name}" exceeded {self.limit} requests per minute, and '
            f"requests were rejected with HTTP 429. Slow down the sender, or raise {source}_rate_limit. "
            "Further rejections are not reported for one hour.",
        )
        for channel in route_event(state, job, notification):
            post(
                state,
                run_id(job.id, at, f"throttled:{address.id}", channel),
                channel,
                notification,
                at,
            )
        return Outcome(None)
