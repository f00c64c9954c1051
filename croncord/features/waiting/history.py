"""Reads an upstream job's result from the run history, once for each date that a run waits for."""

import logging
from collections import Counter
from collections.abc import Iterable
from datetime import date, timedelta
from itertools import islice
from typing import Final

from croncord.clock import Clock
from croncord.domain.model import Job
from croncord.domain.runs.business_date import business_date, day_start
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.outcome import current_runs, event_order
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.state.groups.results import with_group_results
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus, ReplicatedState
from croncord.state.waiting.commands import FoundResult, PutDateResults
from croncord.state.waiting.date_results import DateResult, counts_alone, date_result, with_run

DATES_AT_ONCE: Final = 100
RUNS_READ_MAX: Final = 5000
"""Per search: the newest runs of a date, or the newest runs whose date was set or inherited."""
_log = logging.getLogger(__name__)


class ResultSearch(LeaderTask):
    interval_seconds = 0.5

    def __init__(self, replica: ReplicatedState, clock: Clock, history: RunHistory) -> None:
        super().__init__(replica, clock)
        self._history = history

    async def step(self, status: ReplicaStatus) -> None:
        state = self._replica.state
        results = (
            (state.jobs[job_id], day, date_result(state, job_id, day))
            for job_id, days in state.waits.for_jobs.items()
            if job_id in state.jobs
            for day in days
        )
        wanted = [*islice((it for it in results if not it[2].has_history), DATES_AT_ONCE)]
        redated: dict[str, list[Run]] = {}
        found = []
        for job, day, known in wanted:
            if job.id not in redated:
                redated[job.id] = await self._redated_runs(job)
            runs = [*await self._runs_on(job, day), *redated[job.id]]
            result = self._result(job, day, runs)
            if _lacks_records(known, result, runs):
                result = known
            found.append(FoundResult(job_id=job.id, day=day, replaces=known, result=result))
        if found:
            at, by = self._clock.now(), f"node:{status.name}"
            await self._replica.propose(
                PutDateResults(at=at, by=by, term=status.term, found=tuple(found))
            )

    def log_failure(self, error: CronCordError) -> None:
        _log.warning("could not read the results that runs wait for: %s", error.message)

    async def _runs_on(self, job: Job, day: date) -> list[Run]:
        since, until = day_start(job.spec, day), day_start(job.spec, day + timedelta(days=1))
        return await self._read(RunFilter(job_id=job.id, since=since, until=until))

    async def _redated_runs(self, job: Job) -> list[Run]:
        """Return the runs whose business date need not be that of their scheduled time."""
        manual = await self._read(RunFilter(job_id=job.id, trigger=Trigger.MANUAL))
        steps = await self._read(RunFilter(job_id=job.id, trigger=Trigger.AFTER))
        return [run for run in (*manual, *steps) if run.business_date]

    async def _read(self, where: RunFilter) -> list[Run]:
        return list(await self._history.paced_page(where, limit=RUNS_READ_MAX))

    def _result(self, job: Job, day: date, candidates: Iterable[Run]) -> DateResult:
        runs = {
            run.id: run
            for run in candidates
            if day == (run.business_date or business_date(job.spec, run.nominal_time))
        }.values()
        single = [run for run in runs if counts_alone(run)]
        groups = with_group_results(
            _of_whole_groups([run for run in runs if not counts_alone(run)])
        )
        result = DateResult()
        for run in sorted((*single, *groups), key=event_order):
            result = with_run(self._replica.state, job, result, run)
        return result


def _of_whole_groups(members: list[Run]) -> list[Run]:
    """Omit the groups that are still active, or of which retention has deleted members."""
    current = current_runs(members)
    sizes = Counter(run.group for run in current)
    return [run for run in current if sizes[run.group] >= run.shard_count]


def _lacks_records(known: DateResult, found: DateResult, runs: list[Run]) -> bool:
    """Whether the stored result counts runs that this node's history lacks, as after retention."""
    if known.flow == found.flow:
        return bool(known.flow) and not known.missing_shards
    is_recorded = any(run.flow_id == known.flow for run in runs)
    is_repetition = is_recorded and known.last_scheduled is None and bool(found.flow)
    return bool(known.flow) and not is_repetition
