# Replicated state: CONTRIBUTING.md says how to change it.
"""Job ids by tag: an index that is derived from the jobs table, for readers only."""

from collections.abc import Iterable
from itertools import count
from typing import Final

from croncord.domain.model import Job

SELECTIONS_MAX: Final = 128


class TagIndex:
    """Finds the jobs with given tags at a cost that does not depend on the other jobs."""

    def __init__(self, jobs: Iterable[Job] = ()) -> None:
        self._ids: dict[str, set[str]] = {}
        self._positions: dict[str, int] = {}
        """Numbers that increase in the order of the jobs table."""
        self._next_position = count()
        self._selections: dict[frozenset[str], frozenset[str]] = {}
        """Recent results of `with_any`; discarded when a job's tags change."""
        for job in jobs:
            self.put(job, None)

    def names(self) -> list[str]:
        return list(self._ids)

    def with_tag(self, tag: str, among: frozenset[str] | None) -> frozenset[str]:
        """Return the ids of the jobs with the tag, among the given jobs or among all for None."""
        ids = self._ids.get(tag, ())
        return frozenset(ids) if among is None else among.intersection(ids)

    def with_any(self, tags: frozenset[str]) -> frozenset[str]:
        """Return the ids of the jobs that have at least one of the tags."""
        found = self._selections.get(tags)
        if found is None:
            if len(self._selections) >= SELECTIONS_MAX:
                del self._selections[next(iter(self._selections))]
            found = frozenset[str]().union(*(self._ids.get(tag, ()) for tag in tags))
            self._selections[tags] = found
        return found

    def with_all(self, tags: Iterable[str]) -> frozenset[str]:
        """Return the ids of the jobs that have all of the tags, of which there is at least one."""
        fewest, *others = sorted((self._ids.get(tag, set()) for tag in tags), key=len)
        return frozenset(fewest).intersection(*others)

    def in_table_order(self, job_ids: Iterable[str]) -> list[str]:
        """Return ids of existing jobs in the order of the jobs table, the oldest job first."""
        return sorted(job_ids, key=self._positions.__getitem__)

    def put(self, job: Job, old: Job | None) -> None:
        """Index a new job, or one that replaces `old`."""
        if old is None:
            self._positions[job.id] = next(self._next_position)
        self._retag(job.id, () if old is None else old.spec.tags, job.spec.tags)

    def remove(self, job: Job) -> None:
        self._positions.pop(job.id, None)
        self._retag(job.id, job.spec.tags, ())

    def contents(self) -> tuple[dict[str, set[str]], list[str]]:
        """Return the ids by tag and the order of all ids, to compare two indexes."""
        return self._ids, list(self._positions)

    def _retag(self, job_id: str, old: tuple[str, ...], new: tuple[str, ...]) -> None:
        if old == new:
            return
        self._selections.clear()
        for tag in old:
            self._ids.get(tag, set()).discard(job_id)
            if not self._ids.get(tag):
                self._ids.pop(tag, None)
        for tag in new:
            self._ids.setdefault(tag, set()).add(job_id)
