"""Records the last day on which each API token was used, without delaying requests.

`croncord token list` shows the day. Requests to the token's webhooks do not count.
"""

import asyncio
import logging
from datetime import UTC
from typing import Final

from croncord.errors import CronCordError
from croncord.service.state_client import StateClient
from croncord.state.auth.tokens import RecordTokenUse

_RETRY_SECONDS: Final = 10.0
_log = logging.getLogger(__name__)


class TokenUsage:
    """Collects uses in memory, and replicates the first use of a token on each day."""

    def __init__(self, state_client: StateClient) -> None:
        self._state_client = state_client
        self._pending: dict[str, str] = {}
        self._has_pending = asyncio.Event()

    def note(self, token_id: str) -> None:
        """Note that a request has just authenticated with the token."""
        day = self._state_client.now().astimezone(UTC).date().isoformat()
        if self._is_new(token_id, day):
            self._pending[token_id] = day
            self._has_pending.set()

    async def run(self) -> None:
        """Replicate uses until canceled."""
        while True:
            await self._has_pending.wait()
            self._has_pending.clear()
            try:
                await self.flush()
            except CronCordError as error:
                _log.debug("could not record the use of an API token: %s", error)
                self._has_pending.set()
                await self._state_client.clock.sleep(_RETRY_SECONDS)

    async def flush(self) -> None:
        """Replicate the noted uses that no node has recorded yet. Raises NoLeader."""
        replica = self._state_client.replica
        for token_id, day in list(self._pending.items()):
            await replica.barrier()
            if self._is_new(token_id, day):
                at = self._state_client.now()
                await replica.propose(RecordTokenUse(at=at, token_id=token_id, day=day))
            if self._pending.get(token_id) == day:
                del self._pending[token_id]

    def _is_new(self, token_id: str, day: str) -> bool:
        state = self._state_client.state
        token = state.tokens.get(token_id)
        return token is not None and token.last_used_on < day
