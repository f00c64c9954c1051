"""Notification delivery loop. Runs on the leader, raises alerts and records each delivery.

Starting runs never waits for this loop. Its in-memory state is disposable: a new leader retries
every unconfirmed delivery, so delivery is at least once. A notification that was sent but not
confirmed arrives twice, with the same ID.
"""

import asyncio
import logging
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import cache
from itertools import islice

from croncord.clock import Clock
from croncord.clock.changes import wait_at_most
from croncord.domain.delegation import REPORT_WITHIN
from croncord.domain.notifications.lateness import timer_start
from croncord.domain.notifications.routing import is_overdue
from croncord.errors import CronCordError, NoLeader
from croncord.features.notifications.alerts.external_runs import ping_url_checks
from croncord.features.notifications.alerts.missed_pings import MissedPings
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.alerts.sla import Deadlines, late_report_deadline
from croncord.features.notifications.delivery.sending import RESULTS_MAX, Send, Sending
from croncord.state.command import Command
from croncord.state.delegations.alerts import LATE_REPORTS, is_arriving
from croncord.state.heartbeats import CheckExternalRuns, RecordMissedPings
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.notifications.deliveries import RecordDeliveries
from croncord.state.notifications.open_alerts import takes_too_long
from croncord.state.notifications.outbox import PENDING_MAX
from croncord.state.notifications.timed_alerts import RaiseAlarms
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.runs.results import FinishRuns
from croncord.state.state import ClusterState, Outcome

BATCH = 500


def alarms(
    state: ClusterState,
    now: datetime,
    expectations: Expectations,
    deadlines: Deadlines,
    *,
    term: int,
    by: str,
    is_new_leader: bool = False,
    elected_at: datetime | None = None,
) -> RaiseAlarms | None:
    """Return the command that raises the due alerts (at most `BATCH` per kind), or None."""

    @cache
    def must_wait(job_id: str) -> bool:
        """Whether nodes may be about to report what happened without the cluster.

        A new leader therefore raises no deadline or late alert for an autonomous job in its first
        minute.
        """
        if elected_at is not None and _may_have_ended(state, job_id, elected_at, now):
            return True
        is_delegated = bool(state.delegations.of_job(job_id))
        return (is_new_leader and is_delegated) or is_arriving(state, job_id, now)

    arrived = (it for it in LATE_REPORTS.of(state) if not is_arriving(state, it, now))
    reported = tuple((it, late_report_deadline(state, it)) for it in islice(arrived, BATCH))
    late = _late_jobs(state, now, expectations, must_wait)[:BATCH]
    expectations.keep(state.watches)
    too_long = _long_runs(state, now, must_wait)[:BATCH]
    found = deadlines.check(state, now, must_wait)
    ends_delay_alert = state.cluster_delays.has_ended(now)
    if not (late or too_long or found.of_runs or found.missed or ends_delay_alert or reported):
        return None
    return RaiseAlarms(
        at=now,
        by=by,
        term=term,
        late=tuple(late),
        too_long=tuple(too_long),
        deadlines=tuple(found.of_runs[:BATCH]),
        missed_deadlines=tuple(found.missed[:BATCH]),
        ends_delay_alert=ends_delay_alert,
        reported=reported,
    )


def _may_have_ended(state: ClusterState, job_id: str, elected_at: datetime, now: datetime) -> bool:
    """Whether a run only seems to be running: after a crash, its node has yet to report the loss."""
    if abs(now - elected_at) >= RESULTS_WITHIN:
        return False
    return state.has_run(
        job_id, lambda it: it.claimed_at is not None and it.claimed_at < elected_at
    )


def _late_jobs(
    state: ClusterState, now: datetime, expectations: Expectations, must_wait: Callable[[str], bool]
) -> list[str]:
    """Return the IDs of the jobs that need a `late` alert."""
    found = []
    for job_id, alert_state in state.watches.items():
        if (start := timer_start(alert_state)) is None:
            continue
        job = state.jobs.get(job_id)
        if job is None or not is_overdue(job, alert_state, now):
            continue
        if expectations.is_late(state, job, start, now) and not must_wait(job_id):
            found.append(job_id)
    return found


def _long_runs(state: ClusterState, now: datetime, must_wait: Callable[[str], bool]) -> list[str]:
    """Return the IDs of the runs that need a `too_long` alert."""
    found = []
    for run in state.open_runs.values():
        job = state.jobs.get(run.job_id)
        if job and takes_too_long(state, job, run, now) and not must_wait(job.id):
            found.append(run.id)
    return found


log = logging.getLogger(__name__)

ALARM_SECONDS = 5.0
RETRY_SECONDS = 1.0
RESULTS_WITHIN = timedelta(seconds=10)
"""How long a new leader waits for the results of runs that ended before its election.

Only then does it alert about their duration or deadline."""


class Notifier:
    """Runs on every node, but sends notifications only on the leader."""

    def __init__(self, *, name: str, replica: Replica, clock: Clock, send: Send) -> None:
        self._by = f"node:{name}"
        self._replica = replica
        self._clock = clock
        self._send = send
        self._wakeup = asyncio.Event()
        self._term = 0
        self._known = 0
        self._next_check_at = 0.0
        self._reports_due_at = 0.0
        self._elected_at: datetime | None = None
        self._expectations = Expectations()
        self._missed_pings = MissedPings()
        self._deadlines = Deadlines()
        self._sending = Sending(replica, clock, send, self._wakeup)

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        unsubscribe = self._replica.subscribe(self._on_applied)
        unwatch = self._replica.on_status_change(lambda _: self._wakeup.set())
        try:
            while True:
                await self._round()
        finally:
            unsubscribe()
            unwatch()
            await self._forget()

    async def _round(self) -> None:
        self._wakeup.clear()
        status = self._replica.status()
        if status.role != "leader":
            await self._forget()
            await self._wakeup.wait()
            return
        try:
            wait_seconds = await self._tick(status)
        except CronCordError as error:
            # No quorum, or an unknown outcome. The deliveries remain in the replicated state, and
            # the next round retries.
            log.warning(
                "could not record notification deliveries: %s",
                error,
                extra={"action": "notify_failed"},
            )
            wait_seconds = RETRY_SECONDS
        await wait_at_most(self._clock, self._wakeup, wait_seconds)

    async def _tick(self, status: ReplicaStatus) -> float:
        """Do all work that is due, and return the seconds until the next check."""
        if self._term != status.term:
            await self._forget()
            await self._replica.barrier()
            self._term = status.term
            self._elected_at = self._clock.now()
            self._reports_due_at = self._clock.monotonic() + REPORT_WITHIN.total_seconds()
        if self._clock.monotonic() >= self._next_check_at:
            await self._raise_alarms()
        await self._record()
        self._known = len(self._replica.state.deliveries)
        return min(self._sending.start(), max(0.0, self._next_check_at - self._clock.monotonic()))

    async def _raise_alarms(self) -> None:
        self._next_check_at = self._clock.monotonic() + ALARM_SECONDS
        state = self._replica.state
        now = self._clock.now()
        command = alarms(
            state,
            now,
            self._expectations,
            self._deadlines,
            term=self._term,
            by=self._by,
            is_new_leader=self._clock.monotonic() < self._reports_due_at,
            elected_at=self._elected_at,
        )
        if self._deadlines.next_at is not None:
            seconds = max(RETRY_SECONDS, (self._deadlines.next_at - now).total_seconds())
            self._next_check_at = min(self._next_check_at, self._clock.monotonic() + seconds)
        if command is not None:
            await self._propose(command)
        if checks := tuple(islice(ping_url_checks(self._replica.state, now), BATCH)):
            await self._propose(
                CheckExternalRuns(at=now, by=self._by, term=self._term, checks=checks)
            )
        if pings := self._missed_pings.unrecorded(self._replica.state, now):
            await self._propose(
                RecordMissedPings(at=now, by=self._by, term=self._term, pings=pings)
            )

    async def _record(self) -> None:
        """Commit the delivery results. Each is kept in memory until it is committed."""
        sending = self._sending
        while sending.results or sending.sent:
            sent = tuple(sorted(sending.sent))
            batch = dict(islice(sending.results.items(), RESULTS_MAX))
            await self._propose(
                RecordDeliveries(
                    at=self._clock.now(),
                    by=self._by,
                    term=self._term,
                    results=tuple(batch.values()),
                    sent=sent,
                )
            )
            sending.sent.difference_update(sent)
            for delivery_id in batch:
                del sending.results[delivery_id]

    async def _propose(self, command: Command) -> None:
        outcome = await self._replica.propose(command)
        if outcome.refusal is not None:
            raise NoLeader(outcome.refusal.message)

    async def _forget(self) -> None:
        await self._sending.cancel()
        self._sending = Sending(self._replica, self._clock, self._send, self._wakeup)
        self._term = 0

    def _on_applied(self, _index: int, command: Command, _outcome: Outcome) -> None:
        deliveries = self._replica.state.deliveries
        added, self._known = len(deliveries) - self._known, len(deliveries)
        if self._term and self._may_send_more(command, added):
            self._wakeup.set()

    def _may_send_more(self, command: Command, added: int) -> bool:
        deliveries = self._replica.state.deliveries
        if isinstance(command, PutChannel | SetNotifySettings):
            return True
        if len(deliveries) >= PENDING_MAX:  # a new delivery takes the place of another
            return not self._sending.must_wait(deliveries.newest(BATCH))
        if isinstance(command, FinishRuns):  # in a burst of results, each wakeup would cost time
            return not self._sending.must_wait(deliveries.newest(max(0, added)))
        return added > 0
