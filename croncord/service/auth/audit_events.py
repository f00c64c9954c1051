"""Audit entries for events that change nothing: sign-ins, downloads and pings.

Such a request never fails or waits long because of its entry. Without a quorum the entry waits in this
node's memory.
"""

import asyncio
import logging
import secrets
from collections import OrderedDict, deque
from typing import Final

from croncord.errors import CronCordError
from croncord.operations.runs import RunView
from croncord.service.auth.rbac import Caller
from croncord.service.state_client import StateClient
from croncord.state.audit import RecordEvent
from croncord.state.envelope import REQUEST_ID_BYTES

DOWNLOAD_REPEAT_SECONDS: Final = 600.0
PING_REPEAT_SECONDS: Final = 24 * 3600.0
"""A repeated ping result is recorded once in this time, like a repeated download above."""
COMMIT_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 2.0
WAITING_MAX: Final = 10_000
"""How many entries a node keeps in memory without a quorum."""
_REMEMBERED_MAX: Final = 50_000

_log = logging.getLogger(__name__)


class AuditEvents:
    """Records events of authenticated callers."""

    def __init__(self, state_client: StateClient) -> None:
        self._state_client = state_client
        self._waiting: deque[tuple[bytes, RecordEvent]] = deque()
        """Each event keeps its request ID, so that a retry adds no duplicate entry."""
        self._has_waiting = asyncio.Event()
        self._recorded_at: OrderedDict[int, float] = OrderedDict()

    async def record(
        self,
        caller: Caller,
        action: str,
        subject: str,
        detail: str = "",
        *,
        job_id: str = "",
        once_in_seconds: float = 0.0,
    ) -> None:
        """Record an event, unless this node recorded an identical one within `once_in_seconds`."""
        key = hash((caller.name, caller.address, action, subject, job_id, detail))
        if once_in_seconds and self._is_repeated(key, once_in_seconds):
            return
        event = RecordEvent(
            at=self._state_client.now(),
            by=caller.name,
            address=caller.address,
            admin_token_of=self._state_client.admin_token_of(caller.name),
            action=action,
            subject=subject,
            job_id=job_id,
            detail=detail,
        )
        request_id = secrets.token_bytes(REQUEST_ID_BYTES)
        can_commit = not self._waiting and self._state_client.leader() is not None
        if can_commit and await self._commit(request_id, event):
            return
        if len(self._waiting) >= WAITING_MAX:
            _log_event(logging.ERROR, "not in the audit log, because too many entries wait", event)
            return
        _log_event(logging.WARNING, "not in the audit log until there is a quorum", event)
        self._waiting.append((request_id, event))
        self._has_waiting.set()

    async def record_download(self, caller: Caller, run: RunView, what: str) -> None:
        await self.record(
            caller,
            "run.download",
            f"run:{run.id}",
            f"of job {run.job}: {what}",
            job_id=run.job_id,
            once_in_seconds=DOWNLOAD_REPEAT_SECONDS,
        )

    async def run(self) -> None:
        """Commit the entries that wait for a quorum; cancel to stop."""
        while True:
            await self._has_waiting.wait()
            while self._waiting:
                if await self._commit(*self._waiting[0]):
                    self._waiting.popleft()
                else:
                    await self._state_client.clock.sleep(RETRY_SECONDS)
            self._has_waiting.clear()

    async def _commit(self, request_id: bytes, event: RecordEvent) -> bool:
        replica = self._state_client.replica
        if replica.applied_variant(request_id) is not None:
            return True
        try:
            await replica.propose(event, request_id=request_id, timeout_seconds=COMMIT_SECONDS)
        except CronCordError as error:
            _log.debug("could not commit an audit entry: %s", error)
            return False
        return True

    def _is_repeated(self, key: int, seconds: float) -> bool:
        now = self._state_client.clock.monotonic()
        if key in self._recorded_at and now - self._recorded_at[key] < seconds:
            return True
        self._recorded_at[key] = now
        self._recorded_at.move_to_end(key)
        if len(self._recorded_at) > _REMEMBERED_MAX:
            self._recorded_at.popitem(last=False)
        return False


def _log_event(level: int, reason: str, event: RecordEvent) -> None:
    _log.log(
        level,
        "%s: %s %r by %r from %s: %r",
        *(reason, event.action, event.subject, event.by, event.address, event.detail),
        extra={"by": event.by, "address": event.address, "action": event.action},
    )
