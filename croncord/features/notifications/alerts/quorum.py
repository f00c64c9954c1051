"""Quorum loss alert, which each voter sends on its own because nothing can be committed.

The node reads the channels from its local copy of the state. It sends one alert and one recovery
per outage. They are queued only in memory. A file names the channels that still need a recovery,
because an outage often ends with a restart.
"""

import asyncio
import logging
import os
from collections import deque
from contextlib import suppress
from pathlib import Path

import msgspec

from croncord.clock import Clock, sleep_in_step
from croncord.domain.notifications.model import AUTONOMOUS, Delivery, Kind, Notification
from croncord.domain.notifications.routing import UNCONFIRMED_MAX, next_try
from croncord.domain.runs.record import run_id
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.features.notifications.delivery.sending import Send
from croncord.state.port import Replica
from croncord.storage.disk_reserve import overwrite_in_place

log = logging.getLogger(__name__)

SILENT_SECONDS = 20.0
"""Minimum duration of a quorum loss before the alert. Elections and restarts take less."""
LOOK_SECONDS = 1.0
_WAITING_MAX = 100
_FILE_BYTES = 4096


class QuorumAlarm:
    """Runs on every node, but only voters send the alert."""

    def __init__(
        self, *, name: str, replica: Replica, clock: Clock, send: Send, file: Path
    ) -> None:
        self._name = name
        self._replica = replica
        self._clock = clock
        self._send = send
        self._file = file
        self._unresolved: set[str] = set()
        """The channels in the file."""
        self._from_earlier: set[str] = set()
        """Those that received their alert before this task started."""
        self._lost_at: float | None = None
        self._notified: tuple[str, ...] = ()
        """Channels that were notified of the current outage."""
        self._waiting: dict[str, deque[Delivery]] = {}
        """The queue of each channel that has a sending task."""

    async def run(self) -> None:
        """Monitor the quorum until cancelled. A slow channel does not delay the others."""
        if self._file.exists():
            self._unresolved = set(self._file.read_text(errors="replace").split())
            self._from_earlier = self._unresolved - self._waiting.keys()
        with suppress(OSError):  # `_remember` tries again, and reports it
            self._store()
        async with asyncio.TaskGroup() as tasks:
            for name in self._waiting:  # left over from before a restart
                tasks.create_task(self._send_queue(name))
            while True:
                sending = set(self._waiting)
                self._check()
                for name in self._waiting.keys() - sending:
                    tasks.create_task(self._send_queue(name))
                await sleep_in_step(self._clock, LOOK_SECONDS)

    def _check(self) -> None:
        status = self._replica.status()
        now = self._clock.monotonic()
        if status.has_quorum:
            # After a restart, the channels are unknown until the log has been applied.
            known = {it for it in self._from_earlier if it in self._replica.state.channels}
            self._from_earlier -= known
            self._add("quorum", tuple(sorted({*self._notified, *known})))
            self._lost_at = None
            self._notified = ()
            return
        if self._lost_at is None:
            self._lost_at = now
        rule = self._replica.state.notify_rule
        is_long = now - self._lost_at >= SILENT_SECONDS
        if is_long and not self._notified and rule.no_quorum and self._name in status.members:
            self._notified = rule.channels
            self._add("no_quorum", rule.channels, status.refusal)

    def _add(self, kind: Kind, channels: tuple[str, ...], detail: str = "") -> None:
        at = self._clock.now()
        reason = AUTONOMOUS if self._replica.state.delegations else ""
        for channel in channels:
            queue = self._waiting.setdefault(channel, deque())
            if len(queue) > _WAITING_MAX:
                del queue[1]  # the first is being sent
                log.error("channel %s was not notified of the loss of quorum", channel)
            queue.append(
                Delivery(
                    id=run_id(self._name, at, kind, channel),
                    channel=channel,
                    notice=Notification(
                        kind=kind, at=at, node=self._name, reason=reason, detail=detail
                    ),
                    created_at=at,
                    next_at=at,
                )
            )

    async def _send_queue(self, name: str) -> None:
        queue = self._waiting[name]
        while queue:
            await self._deliver(queue[0])
            self._remember(queue.popleft())
        del self._waiting[name]

    def _remember(self, sent: Delivery) -> None:
        if sent.notice.kind == "no_quorum":
            self._unresolved.add(sent.channel)
        else:
            self._unresolved.discard(sent.channel)
        try:
            self._store()
        except OSError as error:
            log.warning("could not record the quorum notification: %s", error)

    def _store(self) -> None:
        """Overwrite a padded file in place, because a full disk can be why there is no quorum."""
        with os.fdopen(os.open(self._file, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            overwrite_in_place(file.fileno())
            file.write("\n".join(sorted(self._unresolved)).encode().ljust(_FILE_BYTES))
            file.truncate()

    async def _deliver(self, delivery: Delivery) -> None:
        """Retry with a growing delay until the channel accepts the notification or is deleted."""
        while (channel := self._replica.state.channels.get(delivery.channel)) is not None:
            try:
                await self._send(self._replica.state, channel, delivery, lambda: None)
            except DeliveryError as failure:
                log.warning(
                    "could not send the quorum notification to %s: %s", channel.name, failure
                )
                delivery = msgspec.structs.replace(
                    delivery,
                    tries=delivery.tries + 1,
                    left=failure.left or delivery.left,
                    unconfirmed=delivery.unconfirmed + failure.is_unconfirmed,
                )
            else:
                return
            if delivery.unconfirmed >= UNCONFIRMED_MAX:
                return
            now = self._clock.now()
            retry_at = next_try(now, delivery.tries, reached=False)
            await self._clock.sleep((retry_at - now).total_seconds())
