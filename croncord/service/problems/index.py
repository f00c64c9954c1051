"""The open problems by kind, for readers that ask on every request, such as the page header."""

from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from datetime import datetime
from typing import Final, NamedTuple

from croncord.clock.pacing import checkpoint
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import tags_of
from croncord.service.lookup import job_ids_with_tags
from croncord.service.problems.changes import ProblemChanges
from croncord.service.problems.kinds import JOB_STATE_KINDS, KINDS
from croncord.service.problems.listing import ProblemList
from croncord.service.problems.problem import Problem
from croncord.state.port import Replica
from croncord.state.state import ClusterState

UNPACED_JOBS_MAX: Final = 100
"""How many changed jobs a reader examines that does not await `refresh`, such as `/readyz`."""


class Group(NamedTuple):
    kind: str
    is_acknowledged: bool


Problems = Mapping[Group, list[Problem]]
"""In the order of `GROUPS`, without empty groups."""
GROUPS: Final = tuple(Group(kind, it) for it in (False, True) for kind in KINDS)


class ProblemIndex:
    """Examines only the jobs that have changed since the last read."""

    def __init__(self, source: ProblemList, replica: Replica, now: Callable[[], datetime]) -> None:
        self._source = source
        self._replica = replica
        self._now = now
        self._groups: dict[Group, dict[str, Problem]] = {it: {} for it in GROUPS}
        self._by_job: dict[str, list[Problem]] = {}
        self.stamps: dict[str, Hashable] = {}
        """By job ID. One changes with the job's problems, and with its definition."""
        self._changed: OrderedDict[str, None] = OrderedDict()
        self._changes = ProblemChanges()

    async def refresh(self) -> None:
        self._find_changes(self._replica.state)
        for _ in range(0, len(self._changed), 10):
            await checkpoint()
            self._examine(10)

    def visible(self, caller: Caller | None, tags: Collection[str] = ()) -> Problems:
        """Return what the caller may know; None stands for the node. Tags exclude only jobs."""
        state = self._replica.state
        self._find_changes(state)
        self._examine(UNPACED_JOBS_MAX)
        ids = job_ids_with_tags(state, caller, tags) if caller else None
        found = {
            group: [*jobs.values()] if ids is None else [jobs[it] for it in jobs if it in ids]
            for group, jobs in self._groups.items()
        }
        for problem in self.of_cluster(caller, tags):
            found[_group(problem)].append(problem)
        return {group: problems for group, problems in found.items() if problems}

    def of_cluster(self, caller: Caller | None, tags: Collection[str]) -> list[Problem]:
        """Return the part of `visible` that `of_job` lacks."""
        state = self._replica.state
        found = []
        for problem in self._source.of_cluster(state, self._now()):
            redact = KINDS[problem.kind].redact
            seen = redact(state, caller, problem) if caller and redact else problem
            if seen and (not seen.job_id or {*tags} <= {*tags_of(state, seen.job_id)}):
                found.append(seen)
        return found

    def of_job(self, job_id: str) -> Sequence[Problem]:
        """Return the job's problems as of the last `refresh`."""
        return self._by_job.get(job_id, ())

    async def jobs_by_kind(self) -> dict[str, set[str]]:
        """Return the IDs of the jobs in each of `JOB_STATE_KINDS`, visible or not."""
        await self.refresh()
        found: dict[str, set[str]] = {it: set() for it in JOB_STATE_KINDS}
        for group, jobs in self._groups.items():
            if group.kind in found:
                found[group.kind].update(jobs)
        return found

    def _find_changes(self, state: ClusterState) -> None:
        def all_jobs() -> tuple[str, ...]:
            """Return the jobs that may have a problem now, and those that had one."""
            return (*self._source.job_ids(state), *self._by_job)

        for job_id in self._changes.changed_jobs(state, self._now(), all_jobs):
            if job_id in self._by_job or self._source.may_have(state, job_id):
                self._changed[job_id] = None

    def _examine(self, limit: int) -> None:
        state = self._replica.state
        now = self._now()
        for _ in range(min(limit, len(self._changed))):
            job_id, _none = self._changed.popitem(last=False)
            job = state.jobs.get(job_id)
            found = self._source.of_job(state, job, now) if job else []
            stamp = (*found, job.version, job.rights) if job and found else None
            if stamp == self.stamps.get(job_id):
                continue
            self.stamps.pop(job_id, None)
            for it in self._by_job.pop(job_id, ()):
                del self._groups[_group(it)][job_id]
            for it in found:
                self._groups[_group(it)][job_id] = it
            if found:
                self._by_job[job_id] = found
                self.stamps[job_id] = stamp


def _group(problem: Problem) -> Group:
    return Group(problem.kind, problem.acknowledgment is not None)
