"""The files that a node must check, derived from the waiting runs."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

from croncord.clock import Clock
from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.protocol.file_checks import FileQuery, JobWatch, RunWatch, status_key
from croncord.state.port import Replica
from croncord.state.state import ClusterState
from croncord.state.waiting.file_conditions import USED_FILES, checks_files, used_files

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
            user=job.spec.user,
            needs_own_user=job.rights.needs_own_user,
            newest_wait=max(it.since for it in waits if it and it.since),
            runs=tuple(RunWatch(run.id, tuple(_queries(job, run))) for run in oldest),
            used=used.newest,
            used_until=used.until,
        )


def _queries(job: Job, run: Run) -> Iterator[FileQuery]:
    pairs = zip(run.wait.conditions if run.wait else (), job.spec.wait_for, strict=False)
    for position, (it, rule) in enumerate(pairs):
        if it.file:
            yield FileQuery(
                key=status_key(job.id, job.version, position, it.file),
                path=it.file,
                is_literal=it.is_repeated,
                is_new=it.takes_new_file,
                min_bytes=rule.min_bytes,
                steady_seconds=rule.steady_seconds,
            )


async def follow_watches(
    replica: Replica,
    name: str,
    clock: Clock,
    send: Callable[[tuple[JobWatch, ...]], Awaitable[None]],
) -> None:
    """Send a node's watches whenever they change, until cancelled."""
    changed = asyncio.Event()
    sent: tuple[JobWatch, ...] = ()

    def revision() -> object:
        state = replica.state
        if not state.waits.for_files:
            return None
        digests = state.versions.digest, state.secrets.digest, USED_FILES.of(state).digest
        return state.waits.files_revision, state.nodes.get(name), digests

    def note(*_: object) -> None:
        if revision() != known:
            changed.set()

    known = revision()
    stops = replica.subscribe(note), replica.on_restored(note)
    try:
        while True:
            changed.clear()
            known, watches = revision(), tuple(watches_of(replica.state, name))
            if watches != sent:
                await send(sent := watches)
            if known is not None:
                jobs = len(replica.state.waits.for_files.get("", ()))
                size = max(jobs, sum(len(it.runs) for it in watches))
                await clock.sleep(max(_PAUSE_SECONDS, size * _PAUSE_SECONDS_PER_WATCH))
            await changed.wait()
    finally:
        for stop in stops:
            stop()
