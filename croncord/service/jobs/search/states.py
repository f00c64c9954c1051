"""The jobs in each state, from the indexes of the cluster's state."""

from collections import Counter
from collections.abc import Collection
from collections.abc import Set as AbstractSet

from croncord.service.jobs.attention import JobsByKind, replaced_states
from croncord.service.jobs.views import busy_state
from croncord.state.state import ClusterState


class JobStates:
    """Gives the results of `job_state` for many jobs at once, until the next change of the state.

    With `shows_problems`, a problem replaces a harmless state. `job_ids` is None for all jobs.
    """

    def __init__(self, state: ClusterState, by_kind: JobsByKind, *, shows_problems: bool) -> None:
        self._state = state
        self._by_kind = by_kind
        current = {
            job_id: busy
            for job_id in (*state.jobs_with_runs(), *state.failures.silent_counts)
            if job_id in state.jobs and (busy := busy_state(state, job_id))
        }
        current |= replaced_states(state, by_kind) if shows_problems else {}
        self._by_current: dict[str, set[str]] = {"paused": state.paused_jobs}
        """The jobs whose state is not that of their last run."""
        for job_id in current.keys() - state.paused_jobs:
            self._by_current.setdefault(current[job_id], set()).add(job_id)
        self._with_current = state.paused_jobs.union(current)

    def counts(self, job_ids: frozenset[str] | None) -> dict[str, int]:
        """Return how many of the jobs are in each state."""
        with_current = _among(self._with_current, job_ids)
        counts = Counter[str]()
        for name, ids in self._state.by_last_state.items():
            counts[name] = len(_among(ids, job_ids)) - len(ids & with_current)
        for name, ids in self._by_current.items():
            counts[name] += len(_among(ids, job_ids))
        counts["waiting"] += len(self._state.jobs if job_ids is None else job_ids) - counts.total()
        return dict(+counts)

    def problem_counts(self, job_ids: frozenset[str] | None) -> dict[str, int]:
        counts = {kind: len(_among(ids, job_ids)) for kind, ids in self._by_kind.items()}
        return {kind: count for kind, count in counts.items() if count}

    def having(self, wanted: Collection[str], job_ids: frozenset[str] | None) -> frozenset[str]:
        """Return those of the jobs that have one of these states or kinds of problem."""
        by_last = self._state.by_last_state
        jobs = self._state.jobs
        found = set[str]().union(*(_among(by_last.get(it, set()), job_ids) for it in wanted))
        if "waiting" in wanted:  # which includes the jobs that have never run
            found |= set(jobs if job_ids is None else job_ids).difference(*by_last.values())
        found -= self._with_current
        for name in wanted:
            found |= _among(self._by_current.get(name, set()), job_ids)
            # A job can have been deleted since its problems were listed.
            found.update(it for it in _among(self._by_kind.get(name, set()), job_ids) if it in jobs)
        return frozenset(found)


def _among(ids: AbstractSet[str], job_ids: frozenset[str] | None) -> AbstractSet[str]:
    return ids if job_ids is None else ids & job_ids
