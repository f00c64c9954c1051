"""Sends the deliveries that each channel's queue chooses, and collects the results."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.domain.notifications.model import Channel, Delivery
from croncord.features.notifications.channels.incidents import NOT_SENT
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt
from croncord.features.notifications.delivery.budget import Budget, Budgets
from croncord.features.notifications.delivery.channel_queue import ChannelQueue, Turn
from croncord.features.notifications.delivery.digest import COUNTED, digest
from croncord.service.supervisor import report_failure
from croncord.state.notifications.backlogs import BACKLOGS
from croncord.state.notifications.deliveries import DeliveryResult
from croncord.state.port import Replica
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

RESULTS_MAX: Final = 200
"""In one command."""

Send = Callable[[ClusterState, Channel, Delivery, Callable[[], None]], Awaitable[Receipt]]
"""Sends a notification to a channel; see `Senders.send`. Raises DeliveryError."""


class Sending:
    """Lasts for one term. It sets `wakeup` when there is something to commit or to start."""

    def __init__(self, replica: Replica, clock: Clock, send: Send, wakeup: asyncio.Event) -> None:
        self._replica = replica
        self._clock = clock
        self._send = send
        self._wakeup = wakeup
        self._queues: dict[str, ChannelQueue] = {}
        self._began_at = clock.monotonic()
        self._budgets = Budgets(clock)
        self._tasks: set[asyncio.Task[None]] = set()
        self.results: dict[str, DeliveryResult] = {}
        """Uncommitted results, by delivery ID."""
        self.sent: set[str] = set()
        """Deliveries that await confirmation and are not yet marked so in the replicated state."""

    def start(self) -> float:
        """Start what is due, once all results are committed. Return the seconds until more is."""
        state = self._replica.state
        wait_seconds = math.inf
        for name in self._queues.keys() - state.channels.keys():
            del self._queues[name]
        for name in _longest_waiting_first(state):
            wait_seconds = min(wait_seconds, self._start(state, state.channels[name]))
        return wait_seconds

    def _start(self, state: ClusterState, channel: Channel) -> float:
        if channel.name not in self._queues:
            self._queues[channel.name] = ChannelQueue(
                channel, state.notify_rule.smtp, self._clock, since=self._began_at
            )
        queue = self._queues[channel.name]
        budget = self._budgets.of(state, channel)
        queue.follow(state)
        turn = queue.next_turn(state, budget)
        is_urgent = isinstance(turn, Turn) and turn.is_urgent
        if not is_urgent and (needless := queue.needless(state, RESULTS_MAX)):
            for it in needless:
                self._note(it, None, NOT_SENT)
            return math.inf
        if not isinstance(turn, Turn):
            return turn
        queue.begin(turn, budget)
        task = asyncio.create_task(self._take_turn(channel, queue, turn, budget))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return math.inf

    def must_wait(self, deliveries: Iterable[Delivery]) -> bool:
        """Whether `start` would do nothing for these new deliveries."""
        queues = self._queues
        return all(it.channel in queues and queues[it.channel].is_busy_for(it) for it in deliveries)

    async def cancel(self) -> None:
        """Stop the sends in progress. The next leader retries them if needed."""
        tasks = [*self._tasks]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _take_turn(
        self, channel: Channel, queue: ChannelQueue, turn: Turn, budget: Budget
    ) -> None:
        try:
            receipt, failure = await self._try(channel, turn)
        finally:
            queue.end(turn, budget)
            self._wakeup.set()
        queued = self._replica.state.deliveries.get(turn.first.id, turn.first)
        was_transmitted = queued.id in self.sent or bool(queued.sent_by)
        self.sent.discard(queued.id)
        if failure is not None:
            is_rejection = queue.note_failure(turn, failure)
            # A failed probe only confirms the last attempt.
            if is_rejection or was_transmitted or not turn.is_probe:
                self._note(turn.first, failure, receipt, is_rejection=is_rejection)
            return
        queue.note_success(self._replica.state, turn)
        if len(turn.deliveries) == 1:
            self._note(turn.first, None, receipt, saved_at=channel.updated_at)
        else:
            self._note_counted(turn, receipt)

    async def _try(self, channel: Channel, turn: Turn) -> tuple[Receipt, DeliveryError | None]:
        receipt = Receipt()
        failure = None
        try:
            receipt = await self._attempt(channel, turn)
        except DeliveryError as error:
            receipt = Receipt(refused=error.refused)
            failure = error
        except Exception as bug:  # noqa: BLE001 - a restart would delay the other channels
            report_failure(f"sending a notification to {channel.name}", bug)
            message = "internal error while sending the notification; see the daemon log"
            failure = DeliveryError(message, reached=True)
        for problem in filter(None, (receipt.refused, failure and (str(failure) or "unknown"))):
            log.warning(
                "could not deliver a notification to %s: %s",
                channel.name,
                problem,
                extra={"action": "undelivered"},
            )
        return receipt, failure

    async def _attempt(self, channel: Channel, turn: Turn) -> Receipt:
        """Send the notification, or first count the copy that an earlier leader left unconfirmed."""
        state = self._replica.state
        delivery = turn.first
        if delivery.sent_by:
            raise DeliveryError(
                f"the leader changed while {delivery.sent_by.removeprefix('node:')} waited for the "
                "SMTP server's confirmation; the email was sent and may have been delivered",
                reached=True,
                is_unconfirmed=True,
            )

        def on_sent() -> None:
            self.sent.add(turn.first.id)
            self._wakeup.set()

        if len(turn.deliveries) > 1:
            backlog = BACKLOGS.of(state).get(channel.name)
            delivery = digest(
                turn.deliveries, self._clock.now(), dropped=backlog.dropped if backlog else 0
            )
        return await self._send(state, channel, delivery, on_sent)

    def _note_counted(self, turn: Turn, receipt: Receipt) -> None:
        self._note(turn.first, None, receipt._replace(answer=COUNTED), is_unsent=True)
        result = self.results[turn.first.id]
        for it in turn.deliveries:
            self.results[it.id] = replace(result, delivery_id=it.id, more=it.notice.more)

    def _note(
        self,
        delivery: Delivery,
        failure: DeliveryError | None,
        receipt: Receipt,
        *,
        is_rejection: bool = False,
        is_unsent: bool = False,
        saved_at: datetime | None = None,
    ) -> None:
        """Queue a delivery result to be committed."""
        self.results[delivery.id] = DeliveryResult(
            delivery_id=delivery.id,
            at=self._clock.now(),
            error=(str(failure) or "unknown") if failure else "",
            reached=failure is None or is_rejection,
            more=delivery.notice.more,
            left=failure.left if failure else (),
            refused=receipt.refused,
            answer=receipt.answer,
            is_unconfirmed=failure is not None and failure.is_unconfirmed,
            is_unsent=is_unsent,
            channel_saved_at=saved_at,
        )
        self._wakeup.set()


def _longest_waiting_first(state: ClusterState) -> list[str]:
    """Order the channels, those with alerts first, because several can share a budget."""
    queue = state.deliveries

    def rank(name: str) -> tuple[bool, datetime]:
        alerts = queue.alerts(name)
        return not alerts, next(iter(alerts or queue.routine(name))).created_at

    return sorted((it for it in queue.channels() if it in state.channels), key=rank)
