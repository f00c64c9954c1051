"""What a run history of a million rows costs: writing, pages of any kind, why, comparing, deleting.

    python benchmarks/run_history/rows.py [--rows 1000000] [--directory /var/tmp]

200 jobs on three nodes over 80 days; one row in 50 failed, one in 500 was skipped, one in 5,000 was
missed, one in 100,000 is lost. Everything runs on this machine and through the product's own classes.
A line gives the number of measurements, their median, the time that 95 of 100 stay below, and the
longest. `loop` is the longest time for which the event loop could do nothing else meanwhile.
"""

import argparse
import asyncio
import contextlib
import os
import random
import resource
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from croncord.domain import model
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import LogInfo, Run, run_id
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.logs.retention import Retention
from croncord.protocol.ports import RunFilter
from croncord.service.jobs.why import nearest
from croncord.state.cluster.retention import SetDefaultRetention
from croncord.state.state import ClusterState

sys.path.append(str(Path(__file__).resolve().parents[2]))  # for `tests.support`

from tests.support.manual_clock import ManualClock

NOW = datetime(2026, 11, 24, 12, tzinfo=UTC)
DAYS = 80
JOBS = 200
NODES = ("n1", "n2", "n3")
BATCH = 2000
PAGE = 100
_SEEN: list[str] = []


def rows(count: int) -> Iterator[Run]:
    """Make rows, oldest first, as 200 jobs leave them."""
    rng = random.Random(1)
    step = timedelta(days=DAYS) / count
    for index in range(count):
        nominal = NOW - timedelta(days=DAYS) + index * step
        nominal = nominal.replace(microsecond=nominal.microsecond // 1000 * 1000)
        job = rng.randrange(JOBS)
        state, reason = _end(rng)
        ran = state not in (RunState.SKIPPED, RunState.MISSED)
        finished = nominal + timedelta(seconds=rng.expovariate(1 / 20))
        yield Run(
            id=run_id(f"job-{job}", nominal, target=str(index)),
            job_id=f"{job:016x}",
            job=f"backup of machine {job}",
            job_version=3,
            script_sha256="a17fcf0a2f50e2d495e4f90ce263410edc183add6c62699a2facbccf60410f74",
            nominal_time=nominal,
            due_at=nominal,
            trigger=Trigger.SCHEDULE,
            state=state,
            reason=reason,
            node=rng.choice(NODES) if ran else None,
            replicas=NODES if ran else (),
            fence=index,
            decided_at=nominal,
            decided_by="node:n1",
            decided_term=7,
            claimed_at=nominal if ran else None,
            started_at=nominal if ran else None,
            finished_at=finished,
            ended_by="node:n2",
            exit_code=_exit_code(state) if ran else None,
            log=LogInfo(bytes=800, lines=12, sha256="ab" * 32, complete=True) if ran else LogInfo(),
            excerpt="copied 1,234 objects\nall is well\n" if ran else "",
        )


def _exit_code(state: RunState) -> int:
    return 0 if state is RunState.SUCCEEDED else 1


def _end(rng: random.Random) -> tuple[RunState, Reason | None]:
    dice = rng.random()
    if dice < 1 / 100_000:
        return RunState.LOST, Reason.NODE_DOWN
    if dice < 1 / 5000:
        return RunState.MISSED, Reason.NO_QUORUM
    if dice < 1 / 500:
        return RunState.SKIPPED, Reason.OVERLAP
    return (RunState.FAILED, None) if dice < 1 / 50 else (RunState.SUCCEEDED, None)


class AlertState:
    """Sees how long the event loop could do nothing else."""

    def __init__(self) -> None:
        self.longest = 0.0

    async def run(self) -> None:
        """Look again and again; cancel to stop."""
        while True:
            begun = time.perf_counter()
            await asyncio.sleep(0.001)
            self.longest = max(self.longest, time.perf_counter() - begun - 0.001)


@contextlib.asynccontextmanager
async def watched() -> AsyncIterator[AlertState]:
    """Watch the loop while something is done."""
    alert_state = AlertState()
    task = asyncio.create_task(alert_state.run())
    await asyncio.sleep(0)
    try:
        yield alert_state
    finally:
        task.cancel()


def echo(text: str) -> None:
    print(text, flush=True)


def told(what: str, times: list[float], note: str = "") -> None:
    """Print one line of figures in milliseconds."""
    spread = sorted(1000 * seconds for seconds in times)
    p95 = spread[min(len(spread) - 1, int(0.95 * len(spread)))]
    middle = statistics.median(spread)
    echo(f"{what:<44} {len(spread):>4} {middle:>9.2f} {p95:>9.2f} {spread[-1]:>9.2f}  {note}")


def timed(deed: Callable[[], object], times: int) -> list[float]:
    """Return the seconds of each of so many calls."""
    found = []
    for _ in range(times):
        begun = time.perf_counter()
        deed()
        found.append(time.perf_counter() - begun)
    return found


async def write(run_history: RunHistoryStore, count: int) -> None:
    """Put all rows as the agreed commands do, some thousand at a time."""
    begun = last = time.perf_counter()
    batch: list[Run] = []
    rates: list[float] = []
    async with watched() as alert_state:
        for number, run in enumerate(rows(count), 1):
            batch.append(run)
            if number % 5000 == 0:
                _SEEN.append(run.id)
            if len(batch) == BATCH or number == count:
                run_history.put(batch)
                await run_history.flush()
                batch = []
            if number % max(1, count // 10) == 0:
                now = time.perf_counter()
                rates.append(count // 10 / (now - last))
                last = now
    seconds = time.perf_counter() - begun
    echo(
        f"{count:,} rows in {seconds:.0f} s: {count / seconds:,.0f} a second;"
        f" tenths from {min(rates):,.0f} to {max(rates):,.0f}; loop {1000 * alert_state.longest:.0f} ms"
    )


def pages(run_history: RunHistoryStore) -> None:
    """Newest-first pages of each filter, and of the awkward pairs."""
    rng = random.Random(2)

    def job() -> str:
        return f"{rng.randrange(JOBS):016x}"

    def first_page(where: Callable[[], RunFilter]) -> object:
        return run_history.page(where(), limit=PAGE)

    asked: dict[str, Callable[[], RunFilter]] = {
        "any row": RunFilter,
        "a job": lambda: RunFilter(job_id=job()),
        "a job that has none": lambda: RunFilter(job_id="f" * 16),
        "state succeeded (98 of 100)": lambda: RunFilter(state="succeeded"),
        "state failed (1 of 55)": lambda: RunFilter(state="failed"),
        "state lost (1 of 100,000)": lambda: RunFilter(state="lost"),
        "reason overlap (1 of 500)": lambda: RunFilter(reason="overlap"),
        "reason no_quorum (1 of 5,000)": lambda: RunFilter(reason="no_quorum"),
        "a node": lambda: RunFilter(node=rng.choice(NODES)),
        "trigger schedule (all)": lambda: RunFilter(trigger="schedule"),
        "a job and failed": lambda: RunFilter(job_id=job(), state="failed"),
        "a job, failed, on a node": lambda: RunFilter(
            job_id=job(), state="failed", node=rng.choice(NODES)
        ),
        "skipped on a node (never both)": lambda: RunFilter(state="skipped", node="n1"),
        "a job, a week, 40 days ago": lambda: RunFilter(
            job_id=job(), since=NOW - timedelta(days=40), until=NOW - timedelta(days=33)
        ),
    }
    for what, where in asked.items():
        told(f"page: {what}", timed(partial(first_page, where), 100))
    deep = [run_history.page(RunFilter(), limit=1, before=each)[0].id for each in _SEEN[:100]]
    before = iter(deep * 2)
    told(
        "page: any row, from anywhere",
        timed(lambda: run_history.page(RunFilter(), limit=PAGE, before=next(before)), len(deep)),
    )
    ids = [rng.choice(_SEEN) for _ in range(1000)]
    wanted = iter(ids)
    told("one row by its id", timed(lambda: run_history.get(next(wanted)), 1000))


def why(run_history: RunHistoryStore) -> None:
    """Look for the tick nearest to a time, as `why` does."""
    rng = random.Random(3)
    state = ClusterState()
    jobs = []
    for number in range(JOBS):
        job_id = f"{number:016x}"
        spec = JobSpec(
            name=f"backup of machine {number}", script="true", schedule=("*/23 * * * *",)
        )
        born = NOW - timedelta(days=DAYS)
        job = Job(
            id=job_id,
            version=3,
            spec=spec,
            created_at=born,
            updated_at=born,
            updated_by="user:ada",
            anchor=born,
            next_due=NOW,
        )
        state.put_job(job)
        jobs.append(job)

    def ask() -> None:
        at = NOW - timedelta(seconds=rng.randrange(DAYS * 86400))
        nearest(state, run_history, rng.choice(jobs), at)

    told("why: the nearest tick and its row", timed(ask, 200))


async def compare(run_history: RunHistoryStore) -> None:
    """Count and check each day, as nodes do to find what they lack."""
    found = []
    async with watched() as alert_state:
        for _ in range(3):
            begun = time.perf_counter()
            days = await run_history.days()
            found.append(time.perf_counter() - begun)
    note = f"{len(days)} days; loop {1000 * alert_state.longest:.0f} ms"
    told("compare: count and checksum of each day", found, note)


async def delete(run_history: RunHistoryStore, logs: LogStore, count: int) -> None:
    """Retention: first by number per job, then by age."""
    limit = count // JOBS * 4 // 5
    state = ClusterState()
    for what, keep in (
        (f"delete: over {limit} rows a job", model.Retention(runs=limit, days=10_000)),
        ("delete: older than 40 days", model.Retention(runs=10**9, days=DAYS // 2)),
        ("delete: nothing to do", model.Retention(runs=10**9, days=DAYS // 2)),
    ):
        before = sum(n for n, _ in (await run_history.days()).values())
        SetDefaultRetention(at=NOW, retention=keep).apply(state)
        retention = Retention(logs.local, run_history, ManualClock(NOW), lambda: state)
        async with watched() as alert_state:
            begun = time.perf_counter()
            await retention.apply()
            seconds = time.perf_counter() - begun
        gone = before - sum(n for n, _ in (await run_history.days()).values())
        rate = f"{gone / seconds:,.0f} a second" if gone else ""
        told(what, [seconds], f"{gone:,} rows, {rate}; loop {1000 * alert_state.longest:.0f} ms")


async def run(count: int, directory: Path) -> None:
    """Measure everything."""
    echo(f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    run_history = await RunHistoryStore.start(directory / "ledger")
    logs = await LogStore.start(directory / "logs")
    before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    await write(run_history, count)
    size = (directory / "ledger" / "data.mdb").stat().st_size
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    echo(
        f"file {size / 2**20:,.0f} MiB, {size / count:.0f} bytes a row;"
        f" memory peak {peak:,.0f} MiB, {before:,.0f} before (the file's pages count)"
    )
    echo(f"{'milliseconds':<44} {'n':>4} {'median':>9} {'p95':>9} {'longest':>9}")
    pages(run_history)
    why(run_history)
    await compare(run_history)
    await delete(run_history, logs, count)
    size = (directory / "ledger" / "data.mdb").stat().st_size
    echo(f"file {size / 2**20:,.0f} MiB after deleting (it does not shrink, pages are used again)")
    await run_history.stop()
    begun = time.perf_counter()
    run_history = await RunHistoryStore.start(directory / "ledger")
    told("open again", [time.perf_counter() - begun])
    await run_history.stop()
    await logs.stop()


def main() -> None:
    """Read the command line."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--directory", type=Path, help="default: a temporary one")
    options = parser.parse_args()
    if options.rows < 5000:
        parser.error("--rows must be at least 5000, because one row in 5000 is sampled")
    with tempfile.TemporaryDirectory(prefix="croncord-rows-", dir=options.directory) as directory:
        asyncio.run(run(options.rows, Path(directory)))


if __name__ == "__main__":
    main()
