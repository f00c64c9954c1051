"""The result of a finished backfill, derived from run records and the failure list."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator
from datetime import date, datetime, timedelta
from itertools import chain
from typing import Final, Literal

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.failures import OpenFailure, Work, is_owed
from croncord.domain.model import Job
from croncord.domain.runs.outcome import group_outcome, needs_a_failure
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.domain.runs.superseding import current_runs, still_needed
from croncord.protocol.ports import RunFilter
from croncord.service import Services
from croncord.service.runs.reruns import has_lost_its_node
from croncord.service.runs.workflow_records import ALL_ROWS, WorkflowRecords, workflow_runs
from croncord.state.failures.backfill_results import BackfillResult
from croncord.state.failures.reading import backfill_of, new_failure, work_of_run
from croncord.state.state import ClusterState

_Count = Literal["succeeded", "failed", "skipped", "blocked", "exempt"]
_MOMENT: Final = timedelta(milliseconds=1)


class BackfillResults:
    def __init__(self, services: Services) -> None:
        self._services = services
        self._history = services.run_history

    async def of(self, key: str, stored: BackfillResult) -> BackfillResult:
        """Return the derived result, or the stored one if records are missing."""
        cache = self._services.cache
        cache_key = ("backfill result", key)
        known = cache.find(cache_key, stored)
        if known is None or known[0] != self._stamp(known[1]):
            revision = self._history.revision()
            flows = await self._workflow_runs(key, stored)
            job_ids = {key.partition("/")[0], *(run.job_id for runs in flows for run in runs)}
            state = self._services.replica.state
            omitted = [_omitted_steps(state, runs) async for runs in paced(flows)]
            job_ids |= {it.id for it in chain(*omitted)}
            result = await self._derive(flows, omitted, stored)
            # A record that arrived meanwhile may have been overlooked.
            is_settled = all(self._history.revision(it) <= revision for it in job_ids)
            known = self._stamp(job_ids) if is_settled else None, job_ids, result
            cache.put(cache_key, stored, known, size=0)
        derived: BackfillResult = known[2]
        return derived

    def _stamp(self, job_ids: Iterable[str]) -> Hashable:
        state = self._services.replica.state
        return tuple(
            (
                self._history.revision(it),
                it in state.jobs and state.jobs[it].version,
                state.failures.job_stamps.get(it),
            )
            for it in job_ids
        )

    async def _workflow_runs(self, key: str, stored: BackfillResult) -> list[list[Run]]:
        """Return the records of each scheduled time, or none if retention has reached them."""
        for until in (stored.first, stored.last):  # the first time expires first
            where = RunFilter(
                job_id=key.partition("/")[0],
                trigger="backfill",
                since=stored.first,
                until=until + _MOMENT,
            )
            found = await self._history.paced_page(where, limit=ALL_ROWS)
            flow_ids = sorted({run.flow_id for run in found if backfill_of(run) == key})
            if not flow_ids:
                return []
        state = self._services.replica.state
        return [workflow_runs(state, self._history, it) async for it in paced(flow_ids)]

    async def _derive(
        self, flows: list[list[Run]], omitted: list[list[Job]], stored: BackfillResult
    ) -> BackfillResult:
        successes = _Successes(self._services, stored.first)
        counts: Counter[_Count] = Counter()
        for runs, steps in zip(flows, omitted, strict=True):
            counts += await self._count_time(runs, successes)
            for step in steps:
                is_done = await successes.include_step(step, runs[-1])
                counts["succeeded" if is_done else "blocked"] += 1
        created = [run.decided_at for run in chain(*flows)]
        derived = replace(
            stored,
            succeeded=counts["succeeded"],
            failed=counts["failed"],
            skipped=counts["skipped"],
            blocked=counts["blocked"],
            records=len(created),
            newest_record=max(created, default=None),
            is_derived=True,
        )
        if not (_lacks_records(stored, [*chain(*flows)]) or _lacks_a_repair(stored, derived)):
            return derived
        # The repair of a superseded step can have lowered the count in place of an open failure.
        return replace(stored, failed=max(stored.failed, sum(map(self._owed, flows))))

    def _owed(self, runs: list[Run]) -> int:
        owed = self._services.replica.state.failures.owed_in(runs[0].flow_id) if runs else ()
        return len(still_needed(runs, owed)) if owed else 0

    async def _count_time(self, runs: list[Run], successes: "_Successes") -> Counter[_Count]:
        by_id = {run.id: run for run in runs}
        counts = Counter[_Count]()
        async for run in paced(current_runs(runs)):
            first = run
            while first.rerun_of in by_id:
                first = by_id[first.rerun_of]
            counts[await self._count(run, first, successes)] += 1
        # An item that is not on a newer list has no current run, but can still be owed.
        counts["failed"] = max(counts["failed"], self._owed(runs))
        return counts

    async def _count(self, run: Run, first: Run, successes: "_Successes") -> _Count:
        state = self._services.replica.state
        job = state.jobs.get(run.job_id)
        if job is not None and job.id in state.failures.counts:
            listed = _open_failure(state, job, run)
            if listed is not None and not listed.is_waived:
                return "failed"
        if status(run).job == "exempt":
            return "exempt"
        if _is_done(run) or (job is not None and await successes.include(job, run, first)):
            return "succeeded"
        if run.was_passed_over:
            return "blocked"
        if run.variant or is_owed(run, Work(time=run.nominal_time), is_reported=False):
            return "failed"
        return "skipped"


class _Successes:
    """The runs that may have done a backfill's work later. A job's records are read once."""

    def __init__(self, services: Services, since: datetime) -> None:
        self._services = services
        self._since = since
        self._times: dict[str, dict[datetime | date | None, list[list[Run]]]] = {}
        self._works: dict[tuple[str, datetime | date | None], dict[Work, datetime]] = {}

    async def include(self, job: Job, run: Run, first: Run) -> bool:
        """Whether the same work has succeeded since, for the same time or on request for its date."""
        state = self._services.replica.state
        # A retry with other values is one more try at the work of the first run.
        work = replace(
            _timeless_work(state, job, run), values=work_of_run(state, job, first).values
        )
        for when in (run.nominal_time, run.business_date):
            done = await self._done_for(job, when)
            times = (done.get(it) for it in (work, Work(values=work.values)))
            if any(it and it >= (run.finished_at or run.decided_at) for it in times):
                return True
        return False

    async def include_step(self, step: Job, upstream: Run) -> bool:
        """Whether a step without a record has succeeded since, on all its nodes and items."""
        for when in (upstream.nominal_time, upstream.business_date):
            for work, at in (await self._done_for(step, when)).items():
                if at >= upstream.decided_at and not (work.node or work.item):
                    return True
        return False

    async def _done_for(self, job: Job, when: datetime | date | None) -> dict[Work, datetime]:
        if job.id not in self._times:
            self._times[job.id] = await self._read(job)
        if (job.id, when) not in self._works:
            state = self._services.replica.state
            launches = self._times[job.id].get(when, ())
            done = [it for runs in launches for it in _done_by(state, job, runs)]
            self._works[job.id, when] = dict(sorted(done, key=lambda it: it[1]))
        return self._works[job.id, when]

    async def _read(self, job: Job) -> dict[datetime | date | None, list[list[Run]]]:
        where = RunFilter(job_id=job.id, since=self._since)
        by_flow = defaultdict(list)
        for run in await self._services.run_history.paced_page(where, limit=ALL_ROWS):
            by_flow[run.flow_id].append(run)
        by_time = defaultdict(list)
        for runs in by_flow.values():
            first = runs[0]
            by_time[first.business_date if first.is_date_given else first.nominal_time].append(runs)
        return by_time


def _lacks_records(stored: BackfillResult, runs: list[Run]) -> bool:
    """Whether some of the backfill's own records have expired."""
    if stored.newest_record:  # a rerun's new record must not make up for an expired one
        return sum(it.decided_at <= stored.newest_record for it in runs) < stored.records
    # A lost run counts twice if another run repairs it, and it then reconnects and succeeds.
    doubled = sum(bool(it.reconnected) for it in runs)
    counted = stored.succeeded - doubled + stored.failed + stored.skipped
    return len(runs) < (stored.records or counted)


def _lacks_a_repair(stored: BackfillResult, derived: BackfillResult) -> bool:
    """Whether the record of a repair by another workflow run has expired."""
    is_unchanged = stored.is_derived and derived.records == stored.records
    return is_unchanged and derived.succeeded < stored.succeeded


def _open_failure(state: ClusterState, job: Job, run: Run) -> OpenFailure | None:
    own = new_failure(state, job, run)
    earlier = state.failures.get(own.key)
    if earlier and status(run).owed == "still" and earlier.since < own.since:
        return earlier  # the failed run of an earlier backfill may have taken its input
    return state.failures.in_slot(own.slot)


def _omitted_steps(state: ClusterState, runs: list[Run]) -> list[Job]:
    """Return the steps that a workflow run lacks, and for which no record counts."""
    if all(it.did_work and not it.rerun_of for it in runs):
        return []
    records = WorkflowRecords(state, runs)
    omitted = []
    handlers: set[str] = set()
    for step in records.outcome.steps:
        job = records.jobs.get(step.job_id)
        is_counted = step.group is not None and status(step.group.run).job != "exempt"
        if job and step is not records.outcome.steps[0] and needs_a_failure(job, handlers):
            handlers.add(job.name)
        elif job and step.result == "not_run" and not is_counted:
            omitted.append(job)
    return omitted


def _done_by(state: ClusterState, job: Job, runs: list[Run]) -> Iterator[tuple[Work, datetime]]:
    """Yield what a job's runs in one workflow run have done, and when the cluster learned of it."""
    if any(it.item for it in runs):  # an upstream rerun that lists nothing has repaired no item
        runs = [it for it in runs if it.variant != "empty_list"]
    runs = [it for it in runs if not it.was_passed_over] or runs  # such a record undoes no work
    for run in filter(_is_done, runs):
        yield _timeless_work(state, job, run), _reported_at(run)
    relevant = [it for it in runs if _is_done(it) or not has_lost_its_node(state, job, it)]
    whole = group_outcome(relevant or runs)
    if whole.run.is_date_given and _is_for_one_node(state, job, whole.run):
        return  # it says nothing about the other nodes
    # A complete success also covers the nodes and items that the job no longer has.
    if whole.succeeded and all(map(_is_done, whole.runs)):
        values = work_of_run(state, job, whole.run).values
        yield Work(values=values), min(map(_reported_at, whole.runs))


def _reported_at(run: Run) -> datetime:
    at = run.finished_at or run.decided_at
    return max(at, run.reconnected.at) if run.reconnected else at


def _is_for_one_node(state: ClusterState, job: Job, run: Run) -> bool:
    """Whether an every-node job ran on only one of several nodes, as with `--node`."""
    target = job.spec.target
    if not target.every_node or run.shard_count > 1:
        return False
    return any(matches(target, it) for it in state.nodes.values() if it.name != run.target)


def _timeless_work(state: ClusterState, job: Job, run: Run) -> Work:
    work = work_of_run(state, job, run)
    return Work(node=work.node, item=work.item, values=work.values)


def _is_done(run: Run) -> bool:
    # A rerun that finds nothing to do after a failure has not done the work of the failed run.
    is_in_vain = status(run).owed == "still" and (bool(run.rerun_of) or not run.attempts)
    return status(run).job == "success" and not is_in_vain
