"""The one list of open problems, which pages, health checks and notifications read."""

from collections.abc import Iterator
from datetime import datetime

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.notifications.incidents import problem_key
from croncord.service.problems.changes import ProblemChanges
from croncord.service.problems.kinds import KINDS
from croncord.service.problems.problem import Problem
from croncord.state.failures.reading import jobs_with_failures
from croncord.state.notifications.incidents import standing_alerts
from croncord.state.notifications.open_alerts import jobs_that_may_have_alerts
from croncord.state.notifications.reports import ACKNOWLEDGED
from croncord.state.state import ClusterState


class ProblemList:
    """Derives the problems from the state, including acknowledged ones, and caches those of jobs."""

    def __init__(self) -> None:
        self._of_jobs: dict[str, tuple[object, list[Problem]]] = {}

    def job_ids(self, state: ClusterState) -> list[str]:
        """Return the jobs for which `of_job` may find something, those with new failures first."""
        found = dict.fromkeys((*jobs_with_failures(state), *jobs_that_may_have_alerts(state)))
        for job_id in self._of_jobs.keys() - found.keys():
            del self._of_jobs[job_id]
        return [it for it in found if it in state.jobs]

    @staticmethod
    def may_have(state: ClusterState, job_id: str) -> bool:
        """Return False only for a job that `job_ids` would leave out."""
        tables = state.failures.counts, state.watches.stamps, state.paused_jobs
        return any(job_id in it for it in tables)

    def of_job(self, state: ClusterState, job: Job, now: datetime) -> list[Problem]:
        """Return the problems with the job's runs. That of its adoption is in `of_cluster`."""
        stamp = ProblemChanges.stamp(state, job, now)
        known = self._of_jobs.get(job.id)
        if known is None or known[0] != stamp:
            found = (it.of_job(state, job, now) for it in KINDS.values() if it.of_job)
            known = stamp, [_with_acknowledgment(state, it) for it in found if it]
            if known[1]:
                self._of_jobs[job.id] = known
        return known[1]

    def of_cluster(self, state: ClusterState, now: datetime) -> Iterator[Problem]:
        for kind in KINDS.values():
            if kind.of_cluster:
                yield from (_with_acknowledgment(state, it) for it in kind.of_cluster(state, now))
        for alert in standing_alerts(state, now):
            if describe := KINDS[problem_key(alert).partition("/")[0]].of_alert:
                yield _with_acknowledgment(state, describe(alert))


def _with_acknowledgment(state: ClusterState, problem: Problem) -> Problem:
    known = ACKNOWLEDGED.of(state).get(problem.key)
    if known is None or known.occurrence != problem.occurrence:
        return problem
    return replace(problem, acknowledgment=known)
