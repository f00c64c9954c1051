"""The daemon's copy of the last reply to the periodic check."""

import asyncio
import logging
from datetime import datetime
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.clock.own_thread import in_own_thread
from croncord.features.discovery.inputs.status import Inputs, RecordedReply

_log = logging.getLogger(__name__)

REUSE_SECONDS: Final = 3600.0
"""Limits how long a change can go unnoticed that no file shows, such as of a user in LDAP."""
STATUS_SECONDS: Final = 2.0
"""A file system that hangs for longer is left to the subprocess, which can be killed."""


class _Check(NamedTuple):
    request: bytes
    asked_at: datetime
    recorded: RecordedReply


class LastCheck:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._check: _Check | None = None
        self._comparison: asyncio.Future[bool] | None = None

    def store(self, request: bytes, asked_at: datetime, recorded: RecordedReply) -> None:
        self._check = _Check(request, asked_at, recorded)

    async def reply_to(self, request: bytes) -> bytes | None:
        """Return the stored reply if the subprocess would give it again."""
        check = self._check
        if check is None or request != check.request:
            return None
        if self._is_recent(check.asked_at) and await self._are_unchanged(check.recorded.inputs):
            return check.recorded.reply
        self._check = None
        return None

    def _is_recent(self, asked_at: datetime) -> bool:
        now = self._clock.now()
        is_same_day = now.date() == asked_at.date()  # accounts expire at midnight UTC
        return is_same_day and 0 <= (now - asked_at).total_seconds() < REUSE_SECONDS

    async def _are_unchanged(self, inputs: Inputs) -> bool:
        if self._comparison is not None and not self._comparison.done():
            return False  # at most one thread hangs
        comparison = self._comparison = in_own_thread(lambda: _compare(inputs))
        await asyncio.wait([comparison], timeout=STATUS_SECONDS)
        return comparison.done() and comparison.result()


def _compare(inputs: Inputs) -> bool:
    try:
        return inputs.are_unchanged()
    except OSError as error:  # the subprocess reports it if it lasts
        _log.debug("cannot list the active timers: %s", error)
        return False
