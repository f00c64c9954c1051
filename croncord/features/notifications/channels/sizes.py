"""Measures each request as it is sent, and shortens its message until the channel takes it."""

from bisect import bisect_left
from collections.abc import Callable
from datetime import datetime
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.domain.notifications.model import Channel
from croncord.features.notifications.channels.message import Message, Room, shortened
from croncord.features.notifications.channels.webhook import (
    BYTES_MAX,
    DeliveryError,
    Receipt,
    Request,
)

Build = Callable[[Message], Request]

REMEMBER_SECONDS: Final = 3600.0
_PAUSE_SECONDS: Final = 1.1
"""A rejected request counts toward the rate, and chats allow one per second."""
_WITHOUT_RATE: Final = frozenset({"webhook", "email", "alertmanager"})
_HALVINGS: Final = 4
_FIRST_RETRY_BYTES: Final = 32_000
_ALL: Final = 2**17
_PRIORITIES: Final = (
    ("lines", _ALL),
    ("output", 300),
    ("line", _ALL),
    ("first_cause", _ALL),
    ("problems", _ALL),
    ("causes", _ALL),
    ("cause", _ALL),
    ("results", _ALL),
    ("output", _ALL),
)
"""The order in which the shortest message grows: fields of `Room`, each up to an amount.

So the logs are cut first, down to 300 characters per run. Then follow the other results of late
reports, the errors of the other problems, the list of problems, the first error, and the rest. Most
limits count UTF-16 units, so an emoji counts as two characters or more.
"""


def fitted(message: Message, build: Build, bytes_max: int) -> Request:
    """Return the request with the most of the message that fits, or else the shortest one."""
    request = build(message)
    if request.fits(bytes_max):
        return request
    room = _largest_room(lambda it: build(shortened(message, it)).fits(bytes_max))
    return build(shortened(message, room))._replace(is_shortened=True)


def _largest_room(fits: Callable[[Room], bool]) -> Room:
    room = Room()
    for part, amount in _PRIORITIES:
        larger = room._replace(**{part: amount})
        if not fits(larger):
            return _grown(room, part, amount, fits)
        room = larger
    return room


def _grown(room: Room, part: str, too_much: int, fits: Callable[[Room], bool]) -> Room:
    least = getattr(room, part)
    steps = bisect_left(
        range(least + 1, too_much), True, key=lambda it: not fits(room._replace(**{part: it}))
    )
    return room._replace(**{part: least + steps})


class _Learned(NamedTuple):
    bytes_max: int
    until: float
    channel_saved_at: datetime


class SizeLimits:
    """Finds the limits that no sender can know, such as that of a proxy.

    It remembers them for a while, so that each message need not be rejected first.

    A rejected request is repeated up to five times, with the same delivery ID. The lower limit then
    applies for an hour, or until the channel is saved.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._learned: dict[str, _Learned] = {}

    async def send(self, channel: Channel, fit: Callable[[int], Request]) -> Receipt:
        """Send the request that `fit` returns for a number of bytes. Raises DeliveryError.

        Each rejection for size halves that number. The last attempt is the shortest request.
        """
        request = fit(self._bytes_max(channel))
        halvings = 0
        while True:
            try:
                return _noted(await request.send(), request)
            except DeliveryError as error:
                if not error.is_too_large:
                    raise
                bytes_max = min(len(request.body) // 2, _FIRST_RETRY_BYTES)
                shorter = fit(bytes_max if halvings < _HALVINGS else 0)
                if len(shorter.body) >= len(request.body):
                    self._learned.pop(channel.name, None)  # shortening does not help
                    raise
            until = self._clock.monotonic() + REMEMBER_SECONDS
            self._learned[channel.name] = _Learned(bytes_max, until, channel.updated_at)
            request, halvings = shorter, halvings + 1
            await self.pause(channel)

    async def pause(self, channel: Channel) -> None:
        """Wait before another request for the same delivery."""
        if channel.kind not in _WITHOUT_RATE:
            await self._clock.sleep(_PAUSE_SECONDS)

    def _bytes_max(self, channel: Channel) -> int:
        learned = self._learned.get(channel.name)
        if learned is None or learned.channel_saved_at != channel.updated_at:
            return BYTES_MAX
        return learned.bytes_max if self._clock.monotonic() < learned.until else BYTES_MAX


def _noted(receipt: Receipt, request: Request) -> Receipt:
    if not request.is_shortened:
        return receipt
    note = f"shortened to {len(request.body):,} bytes to fit a size limit"
    return receipt._replace(answer=f"{receipt.answer}; {note}")
