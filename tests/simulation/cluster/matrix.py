"""Tables for the transcript that has one job per misfire policy, overlap policy and delivery."""

from datetime import datetime, timedelta
from itertools import product

from croncord.domain.runs.record import Run
from tests.simulation.cluster.jobs import OVERLAPS
from tests.simulation.cluster.machine import Witness
from tests.simulation.cluster.world import World

COMBINATIONS = list(product(("skip", "run_once", "run_all"), OVERLAPS, ("most", "least")))
STEP_SECONDS = 5
"""Late starts are rounded down to this, because they depend on how long an election takes."""
SHORT = {
    "succeeded": "ok",
    "lost node_restarted": "lost",
    "missed no_quorum": "missed",
    "skipped overlap": "overlap",
    "skipped cluster_delay": "delay",
    "skipped queue_full": "full",
    "skipped replaced": "replaced",
    "killed replaced": "killed",
}
"""Any other state and reason is printed in full."""
TRIGGER_MARKS = {"schedule": "", "catch_up": "*"}


def outcomes(world: World) -> str:
    """Return the state of each run."""
    return _table(world, _outcome)


def starts(world: World) -> str:
    """Return when the processes of each run started."""

    def cell(run: Run) -> str:
        found = [it for it in world.witnesses if it.key.run_id == run.id]
        return ",".join(_start(world, it, run) for it in found) or "-"

    return _table(world, cell)


def most_at_once(world: World, job_id: str) -> int:
    """Return the largest number of processes that a job had at the same time."""
    found = [it for it in world.witnesses if it.job_id == job_id]
    counts = (
        sum(it.began <= new.began and (it.ended is None or new.began < it.ended) for it in found)
        for new in found
    )
    return max(counts, default=0)


def _outcome(run: Run) -> str:
    state = f"{run.state} {run.reason}" if run.reason else str(run.state)
    earlier = "".join(f"{attempt.state}," for attempt in run.attempts)
    return earlier + SHORT.get(state, state) + TRIGGER_MARKS[run.trigger]


def _start(world: World, process: Witness, run: Run) -> str:
    began = world.instant(process.began)
    if timedelta() <= began - run.nominal_time < timedelta(seconds=1):
        return "due"
    return f"{began - timedelta(seconds=began.second % STEP_SECONDS):%M:%S}"


def _table(world: World, cell) -> str:
    runs: dict[tuple[str, datetime], list[Run]] = {}
    for run in world.account.seen.values():
        runs.setdefault((run.job_id, run.nominal_time), []).append(run)
    times = sorted({time for _, time in runs})
    rows = [["misfire", "overlap", "delivery", *(f"{time:%H:%M}" for time in times)]]
    for combination in COMBINATIONS:
        cells = (" & ".join(map(cell, runs.get(("-".join(combination), it), ()))) for it in times)
        rows.append([*combination, *(text or "NO RECORD" for text in cells)])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)
