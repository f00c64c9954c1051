"""The files that a node must check, and the runs that must leave an unavailable node."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from itertools import islice
from typing import Final

from croncord.clock import Clock
from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.protocol.file_checks import FileQuery, JobWatch, RunWatch, status_key
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.cluster.job_users import user_on
from croncord.state.port import Replica
from croncord.state.state import ClusterState
from croncord.state.waiting.file_conditions import checks_files
from croncord.state.waiting.lost_files import UnpinRuns
from croncord.state.waiting.used_files import USED_FILES, used_files

_PAUSE_SECONDS: Final = 0.5
_PAUSE_SECONDS_PER_WATCH: Final = 0.005
"""A long list is rebuilt less often, so that the cost per second does not grow with it."""


def watches_of(state: ClusterState, name: str) -> Iterator[JobWatch]:
    node = state.nodes.get(name)
    unpinned, own = (state.waits.for_files.get(it, {}) for it in ("", name))
    for version in sorted({*unpinned, *own}):
        job = state.job_version(*version)
        if job is None or node is None or not checks_files(state, job, node):
            continue
        alike = [*unpinned.get(version, {}).values(), *own.get(version, {}).values()]
        waits = (run.wait for runs in alike for run in runs.values())
        oldest = sorted((runs[min(runs)] for runs in alike), key=lambda run: run.id)
        used = used_files(state, job, name)
        yield JobWatch(
            job_id=job.id,
            job_version=job.version,
            user=user_on(state, job, name),
            needs_own_user=job.rights.needs_own_user,
            newest_wait=max(it.since for it in waits if it and it.since),
            runs=tuple(RunWatch(run.id, tuple(_queries(job, run, name))) for run in oldest),
            used=used.newest,
            used_until=used.until,
            used_until_in_directories=used.until_in_directories,
            returned=used.returned,
        )


def _queries(job: Job, run: Run, node: str) -> Iterator[FileQuery]:
    pairs = zip(run.wait.conditions if run.wait else (), job.spec.wait_for, strict=False)
    for position, (it, rule) in enumerate(pairs):
        if it.file and not it.met_at:
            yield FileQuery(
                key=status_key(job.id, job.version, position, it.file),
                path=it.file,
                is_literal=it.is_repeated,
                is_new=it.takes_new_file,
                ctime_ns=it.required_ctime(node),
                min_bytes=rule.min_bytes,
                steady_seconds=rule.steady_seconds,
            )


def unpin_runs(
    state: ClusterState, facts: PlannerInput, unreachable: frozenset[str], limit: int
) -> UnpinRuns | None:
    """Return a command if runs depend on the files of a node that is down, drained or removed."""
    run_ids: list[str] = []
    for name, by_files in state.waits.pinned.items():
        node = state.nodes.get(name)
        if name and (node is None or node.draining or name in unreachable):
            run_ids += (min(runs) for runs in islice(by_files.values(), limit - len(run_ids)))
    if not run_ids:
        return None
    return UnpinRuns(at=facts.now, by=facts.by, term=facts.term, run_ids=tuple(run_ids))


class WatchFeed:
    """Sends nodes their watches. All nodes share one listener."""

    def __init__(self, replica: Replica, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock
        self._known = self._revision()
        self._changed = asyncio.Event()
        replica.subscribe(self._note)
        replica.on_restored(self._note)

    def _revision(self) -> object:
        state = self._replica.state
        if not state.waits.for_files:
            return None
        digests = state.definitions_digest, state.secrets.digest, USED_FILES.of(state).digest
        return state.waits.files_revision, state.nodes.digest, digests

    def _note(self, *_: object) -> None:
        if (revision := self._revision()) != self._known:
            self._changed.set()
            self._known = revision
            self._changed = asyncio.Event()

    async def follow(
        self, name: str, send: Callable[[tuple[JobWatch, ...]], Awaitable[None]]
    ) -> None:
        """Send a node's watches whenever they change, until cancelled."""
        sent: tuple[JobWatch, ...] = ()
        while True:
            state = self._replica.state
            changed = self._changed
            watches = tuple(watches_of(state, name))
            if watches != sent:
                await send(sent := watches)
            if state.waits.for_files:
                jobs = len(state.waits.for_files.get("", ()))
                size = max(jobs, sum(len(it.runs) for it in watches))
                await self._clock.sleep(max(_PAUSE_SECONDS, size * _PAUSE_SECONDS_PER_WATCH))
            await changed.wait()
