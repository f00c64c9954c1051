"""Decides when a poll must plan a pending commit again, so that most polls only fetch."""

from typing import Final, NamedTuple

from croncord.domain.source_model import Source
from croncord.operations.job_plans import Plan
from croncord.service.state_client import StateClient
from croncord.state.sources.managed_jobs import MANAGED_JOBS

REPLAN_SECONDS: Final = 600.0
"""For causes outside the replicated state, such as a missing Python package."""


class PlanInputs(NamedTuple):
    """What a plan reads in the cluster."""

    digests: tuple[int, ...]
    active_jobs: frozenset[str]


class _Planned(NamedTuple):
    stamp: str
    digests: tuple[int, ...]
    blocking_jobs: frozenset[str]
    """Rejected jobs with active runs, which prevent a deletion."""
    expires_at: float


class PlannedCommits:
    def __init__(self, client: StateClient) -> None:
        self._client = client
        self._by_source: dict[str, _Planned] = {}

    def inputs(self) -> PlanInputs:
        """Call this before planning, so that a change during it causes another plan."""
        state = self._client.state
        tables = (
            *(state.versions, MANAGED_JOBS.of(state), state.secrets, state.calendars),
            *(state.channels, state.nodes, state.join_tokens, state.users, state.tokens),
        )
        return PlanInputs(tuple(it.digest for it in tables), frozenset(state.jobs_with_runs()))

    def remember(self, source: Source, stamp: str, plan: Plan, inputs: PlanInputs) -> None:
        """Note the plan that the source shows at the revision `stamp`."""
        state = self._client.state
        rejected = (state.job_named(it.job) for it in plan.errors if not it.field)
        active = inputs.active_jobs.union(state.jobs_with_runs())
        blocking = active.intersection(job.id for job in rejected if job)
        expires_at = self._client.clock.monotonic() + REPLAN_SECONDS
        self._by_source[source.id] = _Planned(stamp, inputs.digests, blocking, expires_at)

    def is_current(self, source: Source, commit: str) -> bool:
        known, now = self._by_source.get(source.id), self.inputs()
        return (
            known is not None
            and source.pending is not None
            and (source.stamp, source.pending.commit) == (known.stamp, commit)
            and known.digests == now.digests
            and known.blocking_jobs <= now.active_jobs
            and self._client.clock.monotonic() < known.expires_at
        )

    def keep_only(self, source_ids: set[str]) -> None:
        self._by_source = {key: it for key, it in self._by_source.items() if key in source_ids}
