"""Replicates a large batch in parts, and removes parts that were never used."""

import logging
import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from croncord.clock import to_milliseconds
from croncord.clock.pacing import paced
from croncord.errors import CronCordError, NotReady, OutcomeUnknown
from croncord.service.state_client import StateClient, error_of
from croncord.state.interning import share_defaults
from croncord.state.leader_task import LeaderTask
from croncord.state.plans.batch import JobBatch
from croncord.state.plans.draft import Step
from croncord.state.plans.staging import STAGED, DiscardParts, StagePart, abandoned_parts
from croncord.state.port import ReplicaStatus

PART_BYTES: Final = 2**20
"""Leaves room in the last command for scheduled times and for a source's records."""

_log = logging.getLogger(__name__)


@asynccontextmanager
async def staged(cluster: StateClient, steps: Sequence[Step]) -> AsyncIterator[JobBatch]:
    """Stage all parts but the last, and discard them afterwards unless the batch was applied."""
    encode = msgspec.msgpack.encode
    data = encode([msgspec.Raw(encode(share_defaults(it))) async for it in paced(steps)])
    *first, last = (data[start : start + PART_BYTES] for start in range(0, len(data), PART_BYTES))
    parts = {secrets.token_hex(8): it for it in first}
    try:
        for part_id, part in parts.items():
            await _stage(cluster, StagePart(at=cluster.now(), part_id=part_id, data=part))
        yield JobBatch(part_ids=tuple(parts), data=last)
    finally:
        if unused := tuple(it for it in parts if it in STAGED.of(cluster.state)):
            try:
                await cluster.replica.propose(DiscardParts(at=cluster.now(), part_ids=unused))
            except CronCordError as error:
                _log.info("the leader will discard the parts of a failed change later: %s", error)


async def _stage(cluster: StateClient, command: StagePart) -> None:
    try:
        outcome = await cluster.replica.propose(command)
    except OutcomeUnknown as error:
        raise NotReady(
            "the change could not be replicated in time, so no job was changed",
            hint="Try again in a few seconds.",
        ) from error
    if outcome.refusal is not None:
        raise error_of(outcome.refusal)


class StagingCleaner(LeaderTask):
    """Discards the parts of a node that stopped before it proposed its batch."""

    interval_seconds = 60.0

    async def step(self, _status: ReplicaStatus) -> None:
        now = to_milliseconds(self._clock.now())
        if part_ids := abandoned_parts(self._replica.state, now):
            await self._replica.propose(DiscardParts(at=now, part_ids=part_ids))

    def log_failure(self, error: CronCordError) -> None:
        _log.warning("could not discard the parts of an abandoned change: %s", error)
