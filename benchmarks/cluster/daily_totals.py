"""The daily totals after 400 days: whether they are right, and how much space they take.

    python benchmarks/cluster/daily_totals.py year|size

`year` runs every script of a five-minute, a nightly and a half-yearly job on three members whose clock
moves a day at a time (needs a C compiler). `size` fills one member's totals for 10,000 jobs.
"""

import argparse
import asyncio
import random
import tempfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from harness import echo, machine

from croncord.domain.totals import KEPT_DAYS, Total, TotalsPage
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.history.totals_cell import DAY_MS, Cell, Entry, Result, to_bytes
from tests.cluster.test_daily_totals import CountedFleet

FIRST_DAY = 22_000
MIXES = {
    "10,000 nightly": [1] * 10_000,
    "7,000 nightly, 2,000 hourly, 900 five-minute, 100 minutely": (
        [1] * 7000 + [24] * 2000 + [288] * 900 + [1440] * 100
    ),
    "10,000 five-minute": [288] * 10_000,
}
"""The runs per day of each job."""


def year(directory: Path) -> None:
    with CountedFleet(directory) as fleet:
        fleet.add_job("five-minute", "*/5 * * * *")
        fleet.add_job("nightly", "30 0 * * *")
        fleet.add_job("half-yearly", "0 4 1 4,10 *")
        fleet.live_through(KEPT_DAYS // 4)
        for job in fleet.jobs:
            written = sum(count for key, count in fleet.by_scripts().items() if key[0] == job)
            total = fleet["n3"].get(f"/api/v1/jobs/{job}/totals")["total"]
            echo(f"{job}: {written:,} scripts ran; {total}")
        echo(
            f"records of half-yearly: {len(fleet['n3'].get('/api/v1/runs?job=half-yearly')['items'])}"
        )


def sample_cell(runs: int, chance: random.Random) -> bytes:
    """Return a day on which 1% of the runs fail, and durations vary by 30% around 20 seconds."""
    cell = Cell()
    for number in range(runs):
        result = Result.FAILED if chance.random() < 0.01 else Result.SUCCEEDED
        at = (7_200_000 + number * DAY_MS // runs) % DAY_MS
        cell.add([Entry(at, 0, result.value, int(20_000 * chance.lognormvariate(0, 0.3)))])
    return to_bytes(cell.pack())


async def size(directory: Path, name: str, mix: list[int]) -> None:
    chance = random.Random(1)
    samples = {runs: [sample_cell(runs, chance) for _ in range(100)] for runs in {*mix}}
    jobs = [(chance.randbytes(8).hex(), runs) for runs in mix]
    history = await RunHistoryStore.start(directory / "ledger")
    for day in range(FIRST_DAY, FIRST_DAY + KEPT_DAYS):
        cells = [(job_id, chance.choice(samples[runs])) for job_id, runs in jobs]
        await history.totals.put(TotalsPage(day=day, cells=cells))
    edges = [datetime.fromtimestamp((FIRST_DAY + it) * 86400, UTC) for it in range(KEPT_DAYS + 1)]
    began = time.process_time()
    await history.totals.sum_into([Total() for _ in edges[1:]], edges, [jobs[-1][0]])
    one_job = time.process_time()
    await history.totals.by_job(edges[0], edges[0] + timedelta(days=7))
    week = time.process_time()
    await history.stop()
    echo(
        f"{name}: {(directory / 'ledger' / 'data.mdb').stat().st_size / 1e6:,.0f} MB; CPU time for "
        f"all days of the busiest job {one_job - began:.3f} s, for a week of all {week - one_job:.1f} s"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("part", choices=("year", "size"))
    part = parser.parse_args().part
    echo(machine())
    if part == "year":
        with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
            year(Path(place))
        return
    for name, mix in MIXES.items():
        with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
            asyncio.run(size(Path(place), name, mix))


if __name__ == "__main__":
    main()
