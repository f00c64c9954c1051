# Replicated state: CONTRIBUTING.md says how to change it.
"""The parts of a batch that is too large for one command. They have no effect until it is applied."""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Value
from croncord.state.command import Command
from croncord.state.state import ClusterState, FeatureTable, Outcome, refuse

STAGED_BYTES_MAX: Final = 64 * 2**20
KEPT_FOR: Final = timedelta(minutes=5)


class StagedPart(Value, frozen=True, kw_only=True):
    at: datetime
    data: bytes


STAGED = FeatureTable("staged_parts", StagedPart)


class StagePart(Command[None], frozen=True, kw_only=True, tag="StagePart"):
    is_audited = False

    part_id: str
    data: bytes

    def apply(self, state: ClusterState) -> Outcome[None]:
        table = STAGED.of(state)
        if sum(len(it.data) for it in table.values()) + len(self.data) > STAGED_BYTES_MAX:
            return refuse("busy", "too many large changes to jobs are in progress")
        table[self.part_id] = StagedPart(at=self.at, data=self.data)
        return Outcome()


class DiscardParts(Command[None], frozen=True, kw_only=True, tag="DiscardParts"):
    is_audited = False

    part_ids: tuple[str, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        discard(state, self.part_ids)
        return Outcome()


def discard(state: ClusterState, part_ids: tuple[str, ...]) -> None:
    for part_id in part_ids:
        STAGED.of(state).pop(part_id, None)


def abandoned_parts(state: ClusterState, now: datetime) -> tuple[str, ...]:
    """Return the IDs of expired parts, including those from before the clock was set back."""
    return tuple(key for key, part in STAGED.of(state).items() if abs(now - part.at) > KEPT_FOR)
