"""What a large cluster costs without readers: memory, restarts, retention and long queues."""

import statistics
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import probe
from harness import WITNESS, Client, Fleet, FleetNode, each_at_once, footprint, starts, wait_for
from measuring import Bench, Result, cpu_seconds, median_cpu_ms, wait_for_rest
from sample_jobs import DAILY
from year_old_cluster import START_SECONDS, queue_behind_lock

QUEUED = 5000
RETENTION_RUNS = 200
RETENTION_PASS_SECONDS = 60
HOURLY_SECONDS_MAX = 0.5


def memory(bench: Bench) -> Iterator[Result]:
    """Compare the anonymous memory of members at rest with that of members without jobs."""
    directory = bench.scratch / "no-jobs"
    directory.mkdir()
    with Fleet(directory).running(probe.PROGRAM) as fleet:
        wait_for_rest(fleet.leader())
        empty = _median_mib(fleet)
    full = _median_mib(bench.fleet)
    per_job = (full - empty) * 2**20 / 1000 / len(bench.data.jobs)
    yield Result(
        "memory per job",
        f"{full:.0f} MiB a member",
        f"no jobs: {empty:.0f} MiB",
        per_job,
        "kB",
        "at most 8 kB",
        per_job <= 8,
    )


def _median_mib(fleet: Fleet) -> float:
    return statistics.median(footprint(node.process.pid).own_mib for node in fleet.nodes)


class _Restart(NamedTuple):
    ready_seconds: float
    rest_seconds: float
    cpu_seconds: float
    hourly_cpu_seconds: float


def restart(bench: Bench) -> Iterator[Result]:
    """Restart a follower with and without the history, then start its hourly work."""
    full = _restart_follower(bench.fleet)
    directory = bench.scratch / "no-history"
    directory.mkdir()
    with bench.data.running(without_history_in=directory, program=probe.PROGRAM) as fleet:
        for node in fleet.nodes:
            wait_for_rest(node)
        empty = _restart_follower(fleet)
    yield Result(
        "restart until at rest",
        f"{full.rest_seconds:.1f} s",
        f"empty history: {empty.rest_seconds:.1f} s",
        full.rest_seconds / empty.rest_seconds,
        "times",
        "at most 2 times",
        full.rest_seconds <= 2 * empty.rest_seconds,
        f"ready after {full.ready_seconds:.1f} s and {empty.ready_seconds:.1f} s;"
        f" CPU {full.cpu_seconds:.1f} s and {empty.cpu_seconds:.1f} s",
    )
    extra = full.hourly_cpu_seconds - empty.hourly_cpu_seconds
    yield Result(
        "hourly work",
        f"{full.hourly_cpu_seconds:.2f} s CPU",
        f"empty history: {empty.hourly_cpu_seconds:.2f} s",
        extra,
        "s more",
        f"at most {HOURLY_SECONDS_MAX} s more",
        extra <= HOURLY_SECONDS_MAX,
        "the work that timers of one hour start; 0 if the node has no such timer",
    )


def _restart_follower(fleet: Fleet) -> _Restart:
    node = fleet.followers()[0]
    node.stop()
    began = time.monotonic()
    node.start()
    wait_for(node.is_ready, START_SECONDS, f"{node.name} to be ready")
    ready = time.monotonic()
    rest, used = wait_for_rest(node)
    return _Restart(ready - began, rest - began, used, _cpu_of_periodic_work(node, 3600))


def _cpu_of_periodic_work(node: FleetNode, period_seconds: int) -> float:
    """Start work with this period at once; returns its CPU seconds, less the node's usual load."""
    began, before = time.monotonic(), cpu_seconds(node)
    if not probe.ask(node.data_dir, "expire_timers", period_seconds):
        return 0.0
    wait_for_rest(node)
    ended, after = time.monotonic(), cpu_seconds(node)
    time.sleep(3)
    usual = (cpu_seconds(node) - after) / (time.monotonic() - ended)
    return max(0.0, after - before - usual * (ended - began))


def retention(bench: Bench) -> Iterator[Result]:
    """Run jobs that are below and at their limit, and measure a follower's next retention pass."""
    leader, follower, _ = bench.fleet.leader_first()
    below = [job.name for job in bench.data.jobs if job.period == DAILY][:RETENTION_RUNS]
    at_limit = [job.name for job in bench.data.jobs if job.period != DAILY][:RETENTION_RUNS]
    probe.ask(follower.data_dir, "expire_timers", RETENTION_PASS_SECONDS)
    costs = []
    for names in (below, at_limit):
        each_at_once(leader, 4, names, _run_to_end)
        wait_for_rest(follower)
        kept = _run_ids(follower, names[:5])
        wait_for_rest(follower)
        costs.append(1000 * _cpu_of_periodic_work(follower, RETENTION_PASS_SECONDS) / len(names))
    deleted = len(kept - _run_ids(follower, at_limit[:5]))
    yield Result(
        "retention per run at the limit",
        f"{costs[1]:.2f} ms CPU",
        f"below the limit: {costs[0]:.2f} ms",
        costs[1],
        "ms CPU",
        "under 1 ms",
        costs[1] < 1 and deleted > 0,
        f"one pass after {RETENTION_RUNS} runs; it deleted {deleted} runs of 5 sampled jobs",
    )


def _run_to_end(client: Client, job: str) -> None:
    run = client.call("POST", f"/api/v1/jobs/{job}/run", {})
    client.raw("GET", f"/api/v1/runs/{run['id']}?wait=30")


def _run_ids(node: FleetNode, jobs: Sequence[str]) -> set[str]:
    ids = set()
    for job in jobs:
        cursor = ""
        while cursor is not None:
            page = node.get(f"/api/v1/runs?job={job}&limit=500&cursor={cursor}")
            ids |= {run["id"] for run in page["items"]}
            cursor = page["next_cursor"]
    return ids


def queue(bench: Bench) -> Iterator[Result]:
    """Start an unrelated job before and after 5,000 runs are queued for a lock."""
    leader, witness, count = bench.fleet.leader(), bench.scratch / "unrelated", 4 * bench.seconds
    leader.post("/api/v1/jobs", {"name": "unrelated", "script": WITNESS % witness})
    client = Client(leader)
    alone = median_cpu_ms(leader, lambda: _run_to_end(client, "unrelated"), count)
    queue_behind_lock(leader, QUEUED)
    time.sleep(5)
    beside = median_cpu_ms(leader, lambda: _run_to_end(client, "unrelated"), count)
    started, active = len(starts(witness)), leader.get("/api/v1/cluster")["open_runs"]
    yield Result(
        "an unrelated run beside 5,000 queued runs",
        f"{beside:.1f} ms CPU",
        f"no queue: {alone:.1f} ms",
        beside / alone,
        "times",
        "at most 1.5 times",
        beside <= 1.5 * alone and started == 2 * count and active >= QUEUED,
        f"{started} of {2 * count} started; {active} active runs",
    )
