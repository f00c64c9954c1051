"""CronCord beside Dkron: one node each, with the same 1,000 jobs and the same requests."""

import json
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import at_once
from comparing import (
    Row,
    Setup,
    UnavailableError,
    core_percent,
    family,
    family_cpu_ms,
    request_ms,
    wait_for_rest,
)
from comparison import CYCLE, CronCord, OtherCluster
from dkron import ONE_NODE, Dkron, DkronNode
from harness import AS_ADMIN, Client, daily_job, each_at_once, fleet, starts
from page_clients import AS_BROWSER, decompressed

JOBS = 1000
MANUAL_TURNS, MANUAL_RUNS = 4, 25
BURST_JOBS = 300
IDLE_SECONDS = 15
READ_ROUNDS = 15


class Side(NamedTuple):
    """One of the two schedulers."""

    cluster: CronCord | OtherCluster
    pid: int
    client: Client
    api: str
    place: Path


class Read(NamedTuple):
    """The same request in both APIs."""

    what: str
    paths: tuple[str, str]
    items: int | None
    """How many items the response must have."""
    aim: float | None = None


READS = (
    Read("List 1,000 jobs", ("/jobs?limit=1000", "/jobs"), JOBS, 1),
    Read("List 100 jobs", ("/jobs?limit=100", "/jobs?_start=0&_end=100"), 100),
    Read("List 100 runs", ("/runs?job=now&limit=100", "/jobs/now/executions"), 100),
    Read("Read one job", ("/jobs/daily-000001", "/jobs/daily-000001"), None),
)


def beside_dkron(setup: Setup) -> Iterator[Row]:
    """Measure both when idle, for manual runs, for reads while jobs run, and for a burst."""
    if setup.dkron is None:
        raise UnavailableError("name Dkron's program with --dkron")
    with (
        fleet(1) as nodes,
        tempfile.TemporaryDirectory(prefix="croncord-bench-") as place,
        Dkron(setup.dkron.resolve(), Path(place), 1) as dkron,
    ):
        node, other = nodes.leader(), dkron.leader()
        jobs = [daily_job(number) for number in range(JOBS - CYCLE - 1)]
        node.post("/api/v1/jobs:apply", {"jobs": jobs})
        _create_in_dkron(other, jobs)
        client = Client(node, AS_ADMIN | AS_BROWSER)
        sides = (
            Side(CronCord(nodes), node.process.pid, client, "/api/v1", nodes.directory),
            Side(OtherCluster(dkron), other.pid, Client(other, AS_BROWSER), "/v1", Path(place)),
        )
        for side in sides:
            wait_for_rest(side.pid, 1)
        ours, theirs = core_percent([side.pid for side in sides], IDLE_SECONDS)
        yield Row("Idle CPU of all processes, to Dkron", ours, theirs, "% core")
        yield _memory(sides, "when idle")
        yield _manual_runs(sides)
        yield from _reads(sides)
        ours, theirs = map(_burst_ms, sides)
        yield Row(
            f"One run of {BURST_JOBS} due at once, all processes, to Dkron", ours, theirs, "ms"
        )
        yield _memory(sides, "after that")


def _create_in_dkron(node: DkronNode, jobs: Sequence[dict[str, object]]) -> None:
    bodies = [
        {
            "name": job["name"],
            "displayname": job["description"],
            "schedule": f"0 {job['schedule']}",
            "timezone": "UTC",
            "tags": ONE_NODE,
            "metadata": {"tags": str(job["tags"])},
            "executor": "shell",
            "executor_config": {"command": job["script"]},
        }
        for job in jobs
    ]
    each_at_once(node, 4, bodies, lambda client, body: client.raw("POST", "/v1/jobs", body))


def _memory(sides: Sequence[Side], when: str) -> Row:
    ours, theirs = (sum(it.memory_full_info().pss for it in family(side.pid)) for side in sides)
    what = f"Proportional memory (PSS) of all processes {when}, to Dkron"
    return Row(what, ours / 2**20, theirs / 2**20, "MiB")


def _manual_runs(sides: Sequence[Side]) -> Row:
    files = [at_once.witnessed(side.place, "now") for side in sides]
    calls = [side.cluster.by_hand(script) for side, (script, _) in zip(sides, files, strict=True)]
    used = [0.0, 0.0]
    for turn in range(1, MANUAL_TURNS + 1):
        for number, side in enumerate(sides):
            before = family_cpu_ms(side.pid)
            for _ in range(MANUAL_RUNS):
                calls[number]()
                time.sleep(0.05)
            at_once.all_starts(files[number][1], turn * MANUAL_RUNS)
            wait_for_rest(side.pid, 0.3)
            used[number] += (family_cpu_ms(side.pid) - before) / (MANUAL_TURNS * MANUAL_RUNS)
    return Row("One manual run, all processes, to Dkron", used[0], used[1], "ms")


def _reads(sides: Sequence[Side]) -> Iterator[Row]:
    """Read once a second, while one of the listed jobs runs each second.

    The figures are means, because a median would leave out Dkron's garbage collections.
    """
    for side in sides:
        side.cluster.tick(side.place)
    requests = {
        read: [
            partial(side.client.raw, "GET", side.api + path)
            for side, path in zip(sides, read.paths, strict=True)
        ]
        for read in READS
    }
    sizes = {read: [_size(get(), read.items) for get in pair] for read, pair in requests.items()}
    used: dict[Read, list[list[float]]] = {read: [] for read in READS}
    for _ in range(READ_ROUNDS):
        time.sleep(1.2 - time.time() % 1)  # after the next run, whose cost must not be counted
        for read, pair in requests.items():
            used[read].append(
                [request_ms(it.pid, get) for it, get in zip(sides, pair, strict=True)]
            )
    for side in sides:
        ran = len(starts(side.place / "ticks.witness"))
        assert ran >= READ_ROUNDS / 2, f"only {ran} jobs ran during the reads"
        for second in range(CYCLE):
            side.client.raw("DELETE", f"{side.api}/jobs/tick-{second}")
    for read in READS:
        ours, theirs = map(statistics.mean, zip(*used[read], strict=True))
        note = " and ".join(sizes[read])
        yield Row(f"{read.what} while jobs run, to Dkron", ours, theirs, "ms", read.aim, note)


def _size(body: bytes, count: int | None) -> str:
    """Check the number of items in a response, and describe its size."""
    text = decompressed(body)
    if count is not None:
        content = json.loads(text)
        found = len(content if isinstance(content, list) else content["items"])
        assert found == count, f"a list has {found} items instead of {count}"
    return f"{len(body) / 1000:,.1f} kB sent ({len(text) / 1000:,.1f} kB of JSON)"


def _burst_ms(side: Side) -> float:
    place = side.place / "burst"
    place.mkdir()
    witness, due = side.cluster.schedule_burst(place, BURST_JOBS)
    time.sleep(max(0, due - at_once.AHEAD_SECONDS - time.time()))
    before = family_cpu_ms(side.pid)
    at_once.all_starts(witness, BURST_JOBS)
    wait_for_rest(side.pid, 1)
    return (family_cpu_ms(side.pid) - before) / BURST_JOBS
