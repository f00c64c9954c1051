# Replicated state: CONTRIBUTING.md says how to change it.
"""Claims, which a node commits before it starts an attempt."""

from collections.abc import Iterable

import msgspec

from croncord.domain.runs.lifecycle import RunEvent, move
from croncord.state.command import Command, Part
from croncord.state.runs.missed_times import forget_missed_times
from croncord.state.state import ClusterState, Outcome


class Claim(Part, frozen=True, kw_only=True):
    """A node's claim on an attempt that was assigned to it."""

    run_id: str
    attempt: int


class ClaimRuns(Command[tuple[str, ...]], frozen=True, kw_only=True, tag="ClaimRuns"):
    """Claim attempts before starting them. Accepted only while still assigned to the node."""

    is_audited = False

    node: str
    claims: tuple[Claim, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Grant the claims that are still assigned to the node; the value is the accepted IDs."""
        accepted = []
        for claim in self.claims:
            run = state.open_runs.get(claim.run_id)
            if run is None or run.node != self.node or run.attempt != claim.attempt:
                continue
            state_after = move(run.state, RunEvent.CLAIM)
            if state_after is None:
                continue
            state.put_run(msgspec.structs.replace(run, state=state_after, claimed_at=self.at))
            forget_missed_times(state, run)
            accepted.append(run.id)
        return Outcome(tuple(accepted))

    def affected_run_ids(self) -> Iterable[str]:
        return (claim.run_id for claim in self.claims)
