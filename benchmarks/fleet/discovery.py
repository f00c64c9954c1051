"""How long it takes to list and adopt the cron jobs of many workers, and whether that delays runs.

    python benchmarks/fleet/discovery.py [--workers 200] [--entries 50] [--adopt 10000] [--seconds 60]

Three real members, and workers that share one thread of this program: see `sample_hosts.py`.
Real workers would all scan at once on their own hosts. Here that would only measure this machine, so
each reply comes from a real scan that was made beforehand, and one scan in its subprocess is timed
separately. Add at most that time to each request without a cache. (The members have discovery off,
but still start the subprocess, which is most of a scan's time.)

The list is measured with the same entries on all workers, and with different ones. "Cold" is the
first request to a member; later ones without a cache do the same work as refreshed ones. Each member
runs a job every second, whose script notes when it began. Those delays are compared between a quiet
phase, one in which the leader's page is refreshed without a pause, and the adoptions. These move
1,000 entries per request, and do not wait for the middle of a minute.

Members check each host with adopted entries once a minute, so their idle CPU time needs
`--seconds 60`. On a busy host, compare the CPU times, which include the members' other work.
"""

import argparse
import asyncio
import multiprocessing
import resource
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor, ProcessPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "cluster"))

import msgspec
from harness import (
    WITNESS,
    Client,
    Fleet,
    FleetNode,
    cpu_percent,
    echo,
    fleet,
    footprint,
    heading,
    machine,
    starts,
    tell,
    wait_for,
)
from sample_hosts import SampleHost, SimulatedWorkers

from croncord.config.settings import Settings
from croncord.features.discovery.host_process import HostProcess
from croncord.features.discovery.messages import Scan
from croncord.features.discovery.operations import IDS_MAX

PAGE = "/discover"
API = "/api/v1/discovered"
ADOPT = f"{API}:adopt"
REFRESH = "?refresh=true"
ROUNDS = 3
SETTLE_SECONDS = 2.0


def time_real_scan(host: SampleHost) -> None:
    process = HostProcess(Settings(name=host.name, data_dir=host.root, discovery_samples=host.root))

    async def scan() -> float:
        begun = time.perf_counter()
        await process.answer(msgspec.msgpack.encode(Scan()), is_change=False)
        return 1000 * (time.perf_counter() - begun)

    def children() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before = children()
    times = [asyncio.run(scan()) for _ in range(ROUNDS)]
    tell("one host's scan, in its subprocess", times, f"CPU {(children() - before) / ROUNDS:.2f} s")


class Requests:
    """The times of one kind of request, and the CPU time that its member used meanwhile."""

    def __init__(self, node: FleetNode) -> None:
        self._pid = node.process.pid
        self._times: list[float] = []
        self._cpu_seconds: list[float] = []

    def time(self, request: Callable[[], Any]) -> Any:
        before, begun = footprint(self._pid).cpu_seconds, time.perf_counter()
        result = request()
        self._times.append(1000 * (time.perf_counter() - begun))
        self._cpu_seconds.append(footprint(self._pid).cpu_seconds - before)
        return result

    def tell(self, what: str, note: str = "") -> None:
        tell(what, self._times, f"CPU {statistics.median(self._cpu_seconds):.2f} s{note}")


def get(client: Client, path: str) -> bytes:
    """Return the body. A refreshed page redirects to the plain one."""
    body = client.raw("GET", path)
    return client.raw("GET", PAGE) if path == PAGE + REFRESH else body


def time_lists(node: FleetNode, what: str, count: int) -> list[str]:
    """Print the times of the page and the API, and return the IDs of the entries."""
    client = Client(node)
    for name, path, rounds in (
        ("page, cold", PAGE, 1),
        ("page, cached", PAGE, ROUNDS),
        ("page, refreshed", PAGE + REFRESH, ROUNDS),
        ("API, cached", API, ROUNDS),
        ("API, refreshed", API + REFRESH, ROUNDS),
    ):
        requests = Requests(node)
        sizes = [len(requests.time(partial(get, client, path))) for _ in range(rounds)]
        requests.tell(f"{what}: {name}", f", {max(sizes) / 1024:,.0f} KiB")
    found = client.call("GET", API)
    if len(found["items"]) != count:
        failed = [it for it in found["nodes"] if it["status"] != "ok"]
        raise RuntimeError(f"{len(found['items'])} of {count} entries were listed: {failed[:3]}")
    return [it["id"] for it in found["items"]]


class Delays:
    """A job on each member that is due every second, and the phases in which it is judged."""

    def __init__(self, nodes: Fleet) -> None:
        self._witness = nodes.directory / "witness"
        self._members = len(nodes.nodes)
        self._phases: list[tuple[str, int, int]] = []
        for node in nodes.nodes:
            job = {
                "name": f"tick-{node.name}",
                "schedule": "* * * * * *",
                "script": WITNESS % self._witness,
                "target": {"nodes": [node.name]},
                "overlap": "allow",
            }
            node.post("/api/v1/jobs", job)
        time.sleep(SETTLE_SECONDS)

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        first = int(time.time()) + 1
        yield
        self._phases.append((name, first, int(time.time()) + 1))

    def tell(self) -> None:
        time.sleep(SETTLE_SECONDS)
        heading("start delay")
        for name, first, end in self._phases:
            delays = [it.late_ms for it in starts(self._witness) if first <= it.nominal < end]
            tell(name, delays, f"{self._members * (end - first) - len(delays)} did not start")


def reload_page(node: FleetNode, what: str, seconds: float) -> None:
    client, requests, end = Client(node), Requests(node), time.monotonic() + seconds
    while time.monotonic() < end:
        requests.time(partial(get, client, PAGE + REFRESH))
    requests.tell(what)


def preview(node: FleetNode, ids: Sequence[str], what: str) -> None:
    requests = Requests(node)
    requests.time(partial(Client(node).raw, "POST", ADOPT, {"ids": ids, "dry_run": True}))
    requests.tell(f"adopting {what}: preview")


def adopt(node: FleetNode, ids: Sequence[str]) -> None:
    what = f"{min(len(ids), IDS_MAX):,} entries"
    preview(node, ids[:IDS_MAX], what)
    client, commits, moves = Client(node), Requests(node), Requests(node)
    for first in range(0, len(ids), IDS_MAX):
        body = {"ids": ids[first : first + IDS_MAX]}
        started = commits.time(partial(client.call, "POST", ADOPT, body))
        _require(started, "result", "started")
        _require(moves.time(partial(_finished, client, started["request"])), "status", "adopted")
    commits.tell(f"adopting {what}: commit")
    moves.tell(f"adopting {what}: until all are handed over")


def _finished(client: Client, request: str) -> Any:
    while not (progress := client.call("GET", f"{API}/requests/{request}"))["is_finished"]:
        time.sleep(0.5)
    return progress


def _require(reply: Any, field: str, value: str) -> None:
    if others := [it for it in reply["items"] if it[field] != value]:
        raise RuntimeError(f"{len(others)} entries are not {value}, such as {others[0]}")


def idle_usage(members: Sequence[FleetNode], seconds: float) -> str:
    return ", ".join(
        f"{percent:.1f} % and {footprint(node.process.pid).own_mib:.0f} MiB"
        for node, percent in zip(members, cpu_percent(members, seconds), strict=True)
    )


def measure(
    nodes: Fleet, hosts: Sequence[SampleHost], processes: Executor, wanted: argparse.Namespace
) -> None:
    members = leader, first, second = nodes.leader_first()
    count = len(hosts) * wanted.entries
    time_lists(first, "identical entries", count)
    for host in hosts:
        host.write(wanted.entries, host.name)
    for host, inventory in zip(hosts, processes.map(SampleHost.scan, hosts), strict=True):
        host.inventory = inventory
    ids = time_lists(second, "different entries", count)
    adopted = ids[: wanted.adopt]
    delays = Delays(nodes)
    with delays.phase("quiet"):
        before = idle_usage(members, wanted.seconds)
    with delays.phase("while the page is refreshed"):
        reload_page(leader, "the leader's page, refreshed without a pause", wanted.seconds)
    with delays.phase("while entries are adopted"):
        adopt(leader, adopted)
    with delays.phase(f"quiet, with {len(adopted):,} adoptions"):
        after = idle_usage(members, wanted.seconds)
    with delays.phase("while the page with adoptions is refreshed"):
        reload_page(leader, "the page with adoptions, refreshed", wanted.seconds / 4)
    with delays.phase("while an entry of each worker is previewed"):
        preview(leader, ids[:: wanted.entries], "an entry of each worker")
    delays.tell()
    echo("CPU and memory of the quiet members, the leader first")
    echo(f"  without adoptions: {before}")
    echo(f"  with {len(adopted):,} adoptions: {after}")


def _are_all_up(nodes: Fleet, count: int) -> bool:
    return all(
        sum(
            it["state"] == "up" and it["cpu_percent"] is not None
            for it in node.get("/api/v1/nodes")["items"]
        )
        == count
        for node in nodes.nodes
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--workers", type=int, default=200)
    parser.add_argument("--entries", type=int, default=50, help="on each worker")
    parser.add_argument("--adopt", type=int, default=10_000, help="entries in all")
    parser.add_argument("--seconds", type=float, default=60, help="of each phase")
    wanted = parser.parse_args()
    # A thread would take the interpreter from the workers' connections.
    processes = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
    with processes, fleet(3, "--discovery", "off") as nodes:
        names = (f"w{number:03}" for number in range(wanted.workers))
        hosts = [SampleHost(name, nodes.directory / name) for name in names]
        hosts[0].write(wanted.entries, "shop")
        identical = hosts[0].scan()
        for host in hosts:
            host.inventory = identical
        echo(f"{wanted.workers} workers with {wanted.entries} entries each ({machine()})")
        heading("requests")
        time_real_scan(hosts[0])
        with SimulatedWorkers(nodes, hosts, processes):
            wait_for(lambda: _are_all_up(nodes, len(nodes.nodes) + len(hosts)), what="the workers")
            measure(nodes, hosts, processes, wanted)


if __name__ == "__main__":
    main()
