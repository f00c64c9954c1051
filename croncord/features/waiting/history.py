"""Reads an upstream job's result from the run history, for each date that a run waits for.

A member's history can have gaps. So the search waits until the other members were asked for missing
records, and is repeated by each new leader and when more records arrive.

The leader cannot see the records that only unreachable members have.
"""

import logging
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import date, timedelta
from functools import partial
from heapq import nsmallest
from typing import Final

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.domain.model import Job
from croncord.domain.runs.business_date import date_of_run, date_zone, day_start_in
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.domain.runs.superseding import current_runs, event_order
from croncord.errors import CronCordError
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.state.groups.results import with_group_results
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus, ReplicatedState
from croncord.state.waiting.commands import FoundResult, PutDateResults
from croncord.state.waiting.completeness import steps_up_to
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
        self._revision: tuple[int, int] | None = None
        self._searched: set[tuple[str, date]] = set()
        """The job IDs and dates that were read in that term and revision of the history."""

    def is_idle(self) -> bool:
        return not self._replica.state.waits.for_jobs

    async def step(self, status: ReplicaStatus) -> None:
        if (revision := self._history.sync_revision()) is None:
            return
        if self._revision != (status.term, revision):
            self._revision = (status.term, revision)
            self._searched = set()
        wanted = nsmallest(DATES_AT_ONCE, self._unsearched(), key=lambda it: it[2].has_history)
        if not wanted:
            return
        redated: dict[str, list[Run]] = {}
        found = [await self._search(job, day, known, redated) for job, day, known in wanted]
        for job, day, known in self._upstream_of(wanted):
            if (upstream := await self._search(job, day, known, redated)).result.gaps:
                found.append(upstream)
        if changed := tuple(it for it in found if it.result != it.replaces):
            at = self._clock.now()
            by = f"node:{status.name}"
            await self._replica.propose(
                PutDateResults(at=at, by=by, term=status.term, found=changed)
            )
        stored = partial(date_result, self._replica.state)
        self._searched = {it for it in self._searched if stored(*it).has_history} | {
            (it.job_id, it.day) for it in found if stored(it.job_id, it.day) == it.result
        }

    async def _search(
        self, job: Job, day: date, known: DateResult, redated: dict[str, list[Run]]
    ) -> FoundResult:
        if job.id not in redated:
            redated[job.id] = await self._redated_runs(job)
        runs = [*await self._runs_on(job, day), *redated[job.id]]
        result = self._result(job, day, runs)
        result = known if _lacks_records(known, result, runs) else result
        if known.has_history and known.successful_run == result.successful_run:
            result = replace(result, gaps=known.gaps)  # retention may have deleted their runs
        result = replace(result, has_history=True)
        return FoundResult(job_id=job.id, day=day, replaces=known, result=result)

    def _upstream_of(
        self, wanted: list[tuple[Job, date, DateResult]]
    ) -> Iterator[tuple[Job, date, DateResult]]:
        state = self._replica.state
        seen = {(job.id, day) for job, day, _ in wanted}
        for job, day, _ in wanted:
            for step in steps_up_to(state, job):
                if (step.job.id, day) not in seen:
                    seen.add((step.job.id, day))
                    yield step.job, day, date_result(state, step.job.id, day)

    def _unsearched(self) -> Iterator[tuple[Job, date, DateResult]]:
        state = self._replica.state
        for job_id, days in state.waits.for_jobs.items():
            if job_id not in state.jobs:
                continue
            for day in days:
                known = date_result(state, job_id, day)
                if not known.has_history or (job_id, day) not in self._searched:
                    yield state.jobs[job_id], day, known

    def log_failure(self, error: CronCordError) -> None:
        _log.warning("could not read the results that runs wait for: %s", error.message)

    async def _runs_on(self, job: Job, day: date) -> list[Run]:
        spec = job.spec
        zones = {date_zone(spec), spec.timezone}  # stored records can have dates of either
        since = min(day_start_in(it, spec, day) for it in zones)
        until = max(day_start_in(it, spec, day + timedelta(days=1)) for it in zones)
        return await self._read(RunFilter(job_id=job.id, since=since, until=until))

    async def _redated_runs(self, job: Job) -> list[Run]:
        """Return the runs whose business date need not be that of their scheduled time."""
        manual = await self._read(RunFilter(job_id=job.id, trigger=Trigger.MANUAL))
        steps = await self._read(RunFilter(job_id=job.id, trigger=Trigger.AFTER))
        return [run for run in (*manual, *steps) if run.business_date]

    async def _read(self, where: RunFilter) -> list[Run]:
        return list(await self._history.paced_page(where, limit=RUNS_READ_MAX))

    def _result(self, job: Job, day: date, candidates: Iterable[Run]) -> DateResult:
        runs = {run.id: run for run in candidates if day == date_of_run(run, job.spec)}.values()
        single = [run for run in runs if counts_alone(run) and not run.is_missed_ping]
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
    if known.created_at is None or found.created_at is None:
        return bool(known.flow)
    named = {known.success or known.earlier_success, *(it.run for it in known.problems.values())}
    is_recorded = named <= {"", *(run.id for run in runs)}
    if known.flow == found.flow:
        is_complete = set(found.missing_shards) <= set(known.missing_shards)
        return not (is_recorded and is_complete)
    if known.last_scheduled and known.last_scheduled != found.last_scheduled:
        return found.last_scheduled is None or found.last_scheduled < known.last_scheduled
    # Without the history, a repetition of an earlier scheduled time looked like the newest run.
    is_repetition = is_recorded and not (known.has_history and known.last_scheduled)
    return found.created_at < known.created_at and not is_repetition
