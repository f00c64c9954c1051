"""Decides which jobs a comparison must cover, so that its cost follows what has changed."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple, TypeVar

from croncord.service.changed_keys import ChangedKeys
from croncord.service.problems.kinds import KINDS
from croncord.service.problems.problem import Problem
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.notifications.node_alerts import NODE_ALERTS
from croncord.state.notifications.outbox import ALERTED, INCIDENTS, MUTES, NEW_ALERTS
from croncord.state.notifications.reports import ACKNOWLEDGED, REPORTED
from croncord.state.state import ClusterState, FeatureTable
from croncord.state.tables.table import BaseTable

V = TypeVar("V")

JOBS_MAX: Final = 1000
"""With more changed jobs, looking up their keys saves little."""
MANY_FAILURES: Final = 1000
_SECONDS: Final = 60
_SECONDS_WITH_MANY: Final = 180
"""Between comparisons of everything, which are most of an idle leader's work in an incident."""
_KINDS: Final = ("job", *(name for name, it in KINDS.items() if it.of_job))
"""The kinds of problems and incidents whose keys end with a job's ID."""
_Tables = tuple[FeatureTable[Any], ...]
_BY_JOB: Final[_Tables] = (MUTES, LATE_REPORTS)
_BY_PROBLEM: Final[_Tables] = (NEW_ALERTS, ACKNOWLEDGED)
_BY_CHANNEL_AND_PROBLEM: Final[_Tables] = (REPORTED, ALERTED, INCIDENTS)


class Scope(NamedTuple):
    """The problems with the runs of some jobs, or everything."""

    job_ids: Sequence[str] | None = None
    """None for everything."""

    def _keys(self) -> Iterator[str]:
        """Yield the keys that the problems and incidents of `job_ids` can have."""
        return (f"{kind}/{job_id}" for job_id in self.job_ids or () for kind in _KINDS)

    def keys_in(self, known: Mapping[str, object]) -> list[str]:
        """Return those of a mapping's keys that are in scope."""
        if self.job_ids is None:
            return [*known]
        return [it for it in self._keys() if it in known]

    def entries(
        self, table: BaseTable[V], channels: Iterable[str] | None = None
    ) -> Mapping[str, V]:
        """Copy those in scope. With `channels`, the table's keys begin with a channel."""
        if self.job_ids is None:
            return table.copy_entries()
        prefixes = [""] if channels is None else [f"{it}/" for it in channels]
        keys = (prefix + key for key in self._keys() for prefix in prefixes)
        return {it: table[it] for it in keys if it in table.stamps}


EVERYTHING: Final = Scope()


class Changes:
    """Also covers everything periodically, for what depends on time or on a table that is not here."""

    def __init__(self) -> None:
        self._shared_stamp: object = None
        self._changed: dict[str, ChangedKeys] = {}

    def scope(self, state: ClusterState, of_cluster: Sequence[Problem], now: datetime) -> Scope:
        """Return what may have changed since the last call."""
        job_ids = {*self._changed_jobs(state)}
        tables = state.channels, state.notify_settings, state.nodes, NODE_ALERTS.of(state)
        seconds = _SECONDS if len(state.failures) <= MANY_FAILURES else _SECONDS_WITH_MANY
        stamp = state.level, now.timestamp() // seconds, [it.digest for it in tables], of_cluster
        is_shared_change, self._shared_stamp = stamp != self._shared_stamp, stamp
        if is_shared_change or None in job_ids or len(job_ids) > JOBS_MAX:
            return EVERYTHING
        return Scope(sorted(filter(None, job_ids)))

    def _changed_jobs(self, state: ClusterState) -> Iterator[str | None]:
        """Yield the job of each change, and None for one that can affect any problem."""
        yield from self._keys("failures", state.failures.job_stamps)
        yield from self._keys("jobs", state.jobs.stamps)
        yield from self._keys("results", state.results.stamps)
        yield from self._keys("watches", state.watches.stamps)
        for it in _BY_JOB:
            yield from self._keys(it.name, it.of(state).stamps)
        for it in _BY_PROBLEM:
            yield from map(_job_of, self._keys(it.name, it.of(state).stamps))
        for it in _BY_CHANNEL_AND_PROBLEM:
            keys = self._keys(it.name, it.of(state).stamps)
            yield from (_job_of(key.partition("/")[2]) for key in keys)
        for key in self._keys("delivered", state.delivered.stamps):
            if delivery := state.delivered.get(key):
                # A dropped message is sent again, and it can be about any problems.
                yield None if delivery.state == "dropped" else delivery.notice.job_id

    def _keys(self, name: str, stamps: Mapping[str, Any]) -> list[str]:
        return self._changed.setdefault(name, ChangedKeys()).since_last(stamps)


def _job_of(key: str) -> str | None:
    kind, _, job_id = key.partition("/")
    return job_id if kind in _KINDS else None
