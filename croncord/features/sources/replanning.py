"""Decides when a poll must plan a pending commit again, so that most polls only fetch."""

from typing import Final, NamedTuple

from croncord.domain.source_model import Source
from croncord.service.state_client import StateClient
from croncord.state.sources.managed_jobs import MANAGED_JOBS

REPLAN_SECONDS: Final = 600.0
"""For causes outside the replicated state, such as a missing Python package."""


class _Planned(NamedTuple):
    stamp: str
    commit: str
    inputs: tuple[int, ...]
    expires_at: float


class PlannedCommits:
    def __init__(self, client: StateClient) -> None:
        self._client = client
        self._by_source: dict[str, _Planned] = {}

    def inputs(self) -> tuple[int, ...]:
        """Return the digests of the tables that a plan reads. Call this before planning."""
        state = self._client.state
        tables = (
            *(
                state.versions,
                state.deleted_jobs,
                MANAGED_JOBS.of(state),
                state.secrets,
                state.calendars,
            ),
            *(state.channels, state.nodes, state.join_tokens, state.users, state.tokens),
        )
        return tuple(it.digest for it in tables)

    def remember(self, source: Source, stamp: str, commit: str, inputs: tuple[int, ...]) -> None:
        """Note that the source shows the plan of that commit at the revision `stamp`."""
        expires_at = self._client.clock.monotonic() + REPLAN_SECONDS
        self._by_source[source.id] = _Planned(stamp, commit, inputs, expires_at)

    def is_current(self, source: Source, commit: str) -> bool:
        known = self._by_source.get(source.id)
        return (
            known is not None
            and (known.stamp, known.commit, known.inputs) == (source.stamp, commit, self.inputs())
            and self._client.clock.monotonic() < known.expires_at
        )

    def keep_only(self, source_ids: set[str]) -> None:
        self._by_source = {key: it for key, it in self._by_source.items() if key in source_ids}
