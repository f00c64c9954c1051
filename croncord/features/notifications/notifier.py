"""Notification delivery loop. Runs on the leader, raises alerts and records each delivery.

Starting runs never waits for this loop. Its in-memory state is disposable: a new leader retries
every unconfirmed delivery, so delivery is at least once. A notification that was sent but not
confirmed arrives twice, with the same ID.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from datetime import datetime
from functools import cache
from itertools import islice

from croncord.clock import Clock
from croncord.clock.changes import wait_at_most
from croncord.domain.delegation import REPORT_WITHIN
from croncord.domain.feature_level import Rule
from croncord.domain.notifications.lateness import timer_start
from croncord.domain.notifications.model import AlertState, Channel, Delivery
from croncord.domain.notifications.routing import (
    LONGEST_DELAY_SECONDS,
    is_overdue,
    next_try,
    takes_too_long,
)
from croncord.errors import CronCordError, NoLeader
from croncord.features.notifications.alerts.external_runs import ping_url_checks
from croncord.features.notifications.alerts.missed_pings import MissedPings
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.alerts.sla import Deadlines, late_report_deadline
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt
from croncord.service.supervisor import report_failure
from croncord.state.command import Command
from croncord.state.delegations.alerts import LATE_REPORTS, is_arriving
from croncord.state.heartbeats import CheckExternalRuns, RecordMissedPings
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from croncord.state.notifications.outbox import PENDING_MAX
from croncord.state.notifications.timed_alerts import RaiseAlarms
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.runs.results import FinishRuns
from croncord.state.state import ClusterState, Outcome

BATCH = 500
_NOTHING = AlertState()


def alarms(
    state: ClusterState,
    now: datetime,
    expectations: Expectations,
    deadlines: Deadlines,
    *,
    term: int,
    by: str,
    is_new_leader: bool = False,
) -> RaiseAlarms | None:
    """Return the command that raises the due alerts (at most `BATCH` per kind), or None."""

    @cache
    def must_wait(job_id: str) -> bool:
        """Whether nodes may be about to report what they did without the cluster."""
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
        if job is None or job.spec.notify.too_long_seconds is None:
            continue
        alert_state = state.watches.get(job.id, _NOTHING)
        if takes_too_long(job, run, alert_state, now) and not must_wait(job.id):
            found.append(run.id)
    return found


log = logging.getLogger(__name__)

ALARM_SECONDS = 5.0
RETRY_SECONDS = 1.0
_DELIVERIES_PER_TASK = 20
_RESULTS_MAX = 200

_APART_SECONDS = 1.1
"""Minimum interval for a channel that has rate-limited us. Chat services allow one message per
second."""

Send = Callable[[ClusterState, Channel, Delivery, Callable[[], None]], Awaitable[Receipt]]
"""Sends a notification to a channel; see `Senders.send`. Raises DeliveryError."""


def _is_new_test(delivery: Delivery) -> bool:
    """Whether a user waits for this attempt, which therefore ignores the channel's backoff."""
    return delivery.notice.kind == "test" and not delivery.tries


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
        self._expectations = Expectations()
        self._missed_pings = MissedPings()
        self._deadlines = Deadlines()
        self._busy: dict[str, asyncio.Task[None]] = {}
        """The sending task of each channel. One task per channel preserves the order."""
        self._backoff: dict[str, tuple[int, float]] = {}
        """Unreachable channels: the failure count and the monotonic time of the next retry."""
        self._rate_limited: set[str] = set()
        """Channels that have responded with a rate limit."""
        self._results: dict[str, DeliveryResult] = {}
        """Uncommitted results, by delivery ID."""
        self._sent: set[str] = set()
        """Deliveries that await confirmation and are not yet marked so in the replicated state."""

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
            self._reports_due_at = self._clock.monotonic() + REPORT_WITHIN.total_seconds()
        if self._clock.monotonic() >= self._next_check_at:
            await self._raise_alarms()
        await self._record()
        self._known = len(self._replica.state.deliveries)
        return self._dispatch()

    async def _raise_alarms(self) -> None:
        self._next_check_at = self._clock.monotonic() + ALARM_SECONDS
        state, now = self._replica.state, self._clock.now()
        command = alarms(
            state,
            now,
            self._expectations,
            self._deadlines,
            term=self._term,
            by=self._by,
            is_new_leader=self._clock.monotonic() < self._reports_due_at,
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
        while self._results or self._sent:
            sent = tuple(sorted(self._sent))
            batch = dict(list(self._results.items())[:_RESULTS_MAX])
            await self._propose(
                RecordDeliveries(
                    at=self._clock.now(),
                    by=self._by,
                    term=self._term,
                    results=tuple(batch.values()),
                    sent=sent,
                )
            )
            self._sent.difference_update(sent)
            for delivery_id in batch:
                del self._results[delivery_id]

    async def _propose(self, command: Command) -> None:
        outcome = await self._replica.propose(command)
        if outcome.refusal is not None:
            raise NoLeader(outcome.refusal.message)

    def _dispatch(self) -> float:
        """Start a task for each channel with due deliveries.

        Return seconds until the next check.
        """
        now, ticks = self._clock.now(), self._clock.monotonic()
        wait_seconds = max(0.0, self._next_check_at - ticks)
        backoffs = {name: self._backoff_seconds(name) for name in self._backoff}
        wait_seconds = min([wait_seconds, *(it for it in backoffs.values() if it > 0)])
        due: dict[str, list[Delivery]] = {}
        for delivery in self._replica.state.deliveries.values():
            name = delivery.channel
            if delivery.id in self._results or name in self._busy:
                continue
            left = (delivery.next_at - now).total_seconds()
            if left > LONGEST_DELAY_SECONDS:
                left = 0.0  # scheduled by a clock that has since been set back
            if not _is_new_test(delivery):
                left = max(left, backoffs.get(name, 0.0))
            if left > 0:
                wait_seconds = min(wait_seconds, left)
            else:
                due.setdefault(name, []).append(delivery)
        for name, deliveries in due.items():
            task = asyncio.create_task(self._serve(name, deliveries[:_DELIVERIES_PER_TASK]))
            self._busy[name] = task
        return wait_seconds

    async def _serve(self, name: str, deliveries: list[Delivery]) -> None:
        """Send deliveries to one channel in order, stopping if it is unreachable."""
        try:
            for delivery in deliveries:
                if not await self._try(name, delivery):
                    return
                if apart_seconds := self._apart_seconds(name):
                    await self._clock.sleep(apart_seconds)
        finally:
            del self._busy[name]
            self._wakeup.set()

    def _apart_seconds(self, name: str) -> float:
        channel = self._replica.state.channels.get(name)
        usual = KINDS[channel.kind].apart_seconds if channel is not None else 0.0
        return max(usual, _APART_SECONDS) if name in self._rate_limited else usual

    async def _try(self, name: str, delivery: Delivery) -> bool:
        channel = self._replica.state.channels.get(name)
        if channel is None:
            return False  # deleted meanwhile, along with its deliveries
        receipt, failure = Receipt(), None
        try:
            receipt = await self._attempt(channel, delivery)
        except DeliveryError as error:
            receipt, failure = Receipt(refused=error.refused), error
        except Exception as bug:  # noqa: BLE001 - a restart would delay the other channels
            report_failure(f"sending a notification to {name}", bug)
            message = "internal error while sending the notification; see the daemon log"
            failure = DeliveryError(message, reached=True)
        for problem in filter(None, (receipt.refused, failure and (str(failure) or "unknown"))):
            log.warning(
                "could not deliver a notification to %s: %s",
                name,
                problem,
                extra={"action": "undelivered"},
            )
        self._note(delivery, failure, receipt)
        if failure and _is_new_test(delivery) and name in self._backoff:
            return False  # it must not postpone the retry of real alerts
        return self._may_continue(name, failure)

    async def _attempt(self, channel: Channel, delivery: Delivery) -> Receipt:
        """Send the notification, or first count the copy that an earlier leader left unconfirmed."""
        if delivery.sent_by:
            raise DeliveryError(
                f"the leader changed while {delivery.sent_by.removeprefix('node:')} waited for the "
                "SMTP server's confirmation; the email was sent and may have been delivered",
                reached=True,
                is_unconfirmed=True,
            )

        def on_sent() -> None:
            if self._replica.state.has(Rule.UNCONFIRMED_DELIVERIES):
                self._sent.add(delivery.id)
                self._wakeup.set()

        return await self._send(self._replica.state, channel, delivery, on_sent)

    def _note(self, delivery: Delivery, failure: DeliveryError | None, receipt: Receipt) -> None:
        """Queue a delivery result to be committed."""
        self._sent.discard(delivery.id)
        is_unconfirmed = failure is not None and failure.is_unconfirmed
        left = failure.left if failure else ()
        if not self._replica.state.has(Rule.DELIVERY_RETRIES):
            if left or receipt.refused:
                # Below feature level 2, the remaining recipients cannot be recorded. Skip the retry
                # so that the others get no duplicate.
                left, failure = (), None
            receipt = Receipt()
        self._results[delivery.id] = DeliveryResult(
            delivery_id=delivery.id,
            at=self._clock.now(),
            error=(str(failure) or "unknown") if failure else "",
            reached=failure is None or failure.reached,
            more=delivery.notice.more,
            left=left,
            refused=receipt.refused,
            answer=receipt.answer,
            is_unconfirmed=is_unconfirmed and self._replica.state.has(Rule.UNCONFIRMED_DELIVERIES),
        )
        self._wakeup.set()

    def _may_continue(self, name: str, failure: DeliveryError | None) -> bool:
        """Return whether the channel can take the next delivery now. If not, back off."""
        if failure is None or failure.reached:
            self._backoff.pop(name, None)
            return True
        times = self._backoff.get(name, (0, 0.0))[0] + 1
        seconds = failure.wait_seconds
        if seconds is None:
            now = self._clock.now()
            seconds = (next_try(now, times, reached=False) - now).total_seconds()
        else:
            self._rate_limited.add(name)
        seconds = min(max(seconds, _APART_SECONDS), LONGEST_DELAY_SECONDS)
        self._backoff[name] = (times, self._clock.monotonic() + seconds)
        return False

    async def _forget(self) -> None:
        """Cancel sends in progress and reset the state. The next leader retries them if needed."""
        tasks = list(self._busy.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._busy.clear()
        self._results.clear()
        self._sent.clear()
        self._backoff.clear()
        self._rate_limited.clear()
        self._term = 0

    def _on_applied(self, _index: int, command: Command, _outcome: Outcome) -> None:
        deliveries = self._replica.state.deliveries
        added, self._known = len(deliveries) - self._known, len(deliveries)
        if added <= 0 or not self._term:
            return
        # In a burst of results, each wakeup would scan the whole queue.
        if isinstance(command, FinishRuns) and len(deliveries) < PENDING_MAX:
            channels = {it.channel for it in deliveries.newest(added)}
            if all(it in self._busy or self._backoff_seconds(it) > 0 for it in channels):
                return
        self._wakeup.set()

    def _backoff_seconds(self, name: str) -> float:
        return self._backoff[name][1] - self._clock.monotonic() if name in self._backoff else 0.0
