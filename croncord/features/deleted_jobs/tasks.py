"""Purging deleted jobs after their retention period."""

import logging

from croncord.clock import to_milliseconds
from croncord.config.settings import Settings
from croncord.errors import CronCordError
from croncord.service import Services
from croncord.service.plans.commit import in_parts
from croncord.service.supervisor import Tasks
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus

_log = logging.getLogger(__name__)


class ExpiredJobPurger(LeaderTask):
    interval_seconds = 60.0

    def __init__(self, services: Services) -> None:
        super().__init__(services.replica, services.clock)
        self._ages = services.ages

    async def step(self, _status: ReplicaStatus) -> None:
        # Correcting a clock that jumped ahead would not bring the jobs back.
        reached = self._ages.now()
        deleted = self._replica.state.deleted_jobs
        for part in in_parts(it.job.id for it in deleted.values() if it.purge_at <= reached):
            at = to_milliseconds(self._clock.now())
            await self._replica.propose(PurgeJobs(at=at, job_ids=tuple(part), only_expired=True))

    def log_failure(self, error: CronCordError) -> None:
        _log.warning("could not purge expired deleted jobs: %s", error)


def tasks(services: Services, _settings: Settings) -> Tasks:
    yield "purge-deleted-jobs", ExpiredJobPurger(services).run
