"""The same thousand scripts due at one instant: on CronCord, by the system's cron, and spawned bare.

    python benchmarks/cluster/at_once.py [COUNT] [--nodes N] [--pages]

Late is what a script notes as its first act, by its own clock, minus the instant. The last line of each
is also given as a ratio to the bare spawn, as many at once as there are processors, in the same run. Cron
takes part where this user may start it (needs root; `apt-get install cron`).

With `--pages` a follower is asked for the page of jobs four times a second, whether or not it has answered.
Counted is what was asked from two seconds before the instant, when the work begins, until all rows are final.
"""

import argparse
import contextlib
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from harness import (
    WITNESS,
    Client,
    Fleet,
    Start,
    each_at_once,
    echo,
    fleet,
    heading,
    machine,
    spawn,
    starts,
    tell,
    wait_for,
)

from tests.support.system.system_cron import can_run, system_cron

WAIT_SECONDS = 300
AT_ONCE = 8
LOOK_SECONDS = 0.25
AHEAD_SECONDS = 2
PAGE_CLIENTS = 32


def witnessed(place: Path, name: str) -> tuple[Path, Path]:
    """Write a script that notes its start; returns it and where it notes that."""
    script, witness = place / f"{name}.sh", place / f"{name}.witness"
    script.write_text(WITNESS % witness)
    return script, witness


def bare(place: Path, count: int) -> list[Start]:
    """Spawn the script so often, as many at once as there are processors."""
    script, witness = witnessed(place, "bare")
    instant = f"{time.time():.3f}"
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        list(pool.map(spawn, [script] * count, [instant] * count))
    return starts(witness)


def cron(place: Path, count: int) -> list[Start]:
    """Have the system's cron start the script so often at the next full minute."""
    script, witness = witnessed(place, "cron")
    instant = (int(time.time() + 5) // 60 + 1) * 60
    line = (
        f"{datetime.fromtimestamp(instant).astimezone():%M %H} * * * root bash {script} {instant}\n"
    )
    with system_cron(place / "cron", line * count):
        return all_starts(witness, count)


def croncord(nodes: Fleet, place: Path, count: int) -> list[Start]:
    """Give the cluster so many new jobs that are due at one instant."""
    witness, leader = place / "croncord.witness", nodes.leader()
    job = {"script": WITNESS % witness, "schedule": "@at 2099-01-01T00:00:00Z"}
    names = [f"{place.name}-{number:05}" for number in range(count)]

    def create(client: Client, name: str) -> None:
        client.raw("POST", "/api/v1/jobs", job | {"name": name})

    each_at_once(leader, AT_ONCE, names, create)
    at = datetime.fromtimestamp(int(time.time() + 10 + count / 50), UTC)
    schedule = {"schedule": f"@at {at:%Y-%m-%dT%H:%M:%SZ}"}

    def plan(client: Client, name: str) -> None:
        client.raw("PATCH", f"/api/v1/jobs/{name}", schedule)

    each_at_once(leader, AT_ONCE, names, plan)
    return all_starts(witness, count)


def all_starts(witness: Path, count: int) -> list[Start]:
    """Wait for so many starts and return them."""
    wait_for(lambda: len(starts(witness)) >= count, WAIT_SECONDS, f"{count} starts")
    return starts(witness)


@contextlib.contextmanager
def visits(nodes: Fleet) -> Iterator[dict[float, float]]:
    """Ask for pages until no run is open; gives the milliseconds of each, by when it was to be asked for."""
    follower, stop = nodes.followers()[0], threading.Event()
    took: dict[float, float] = {}

    def visit(at: float) -> None:
        Client(follower).raw("GET", "/jobs")
        took[at] = 1000 * (time.time() - at)

    def keep_requesting() -> None:
        at, asked = time.time(), []
        while not stop.wait((at := at + LOOK_SECONDS) - time.time()):
            asked.append(pool.submit(visit, at))
        for each in asked:
            each.result()

    with ThreadPoolExecutor(PAGE_CLIENTS) as pool:
        open_pages = pool.submit(keep_requesting)
        try:
            yield took
            running = partial(nodes.leader().get, "/api/v1/runs?state=running&limit=1")
            wait_for(lambda: not running()["items"], WAIT_SECONDS, "the last row")
        finally:
            stop.set()
        open_pages.result()


def main() -> None:
    """Measure each and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("count", nargs="?", type=int, default=1000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--pages", action="store_true")
    wanted = parser.parse_args()
    found = {}
    with fleet(wanted.nodes) as nodes:
        found["bare spawn"] = bare(nodes.directory, wanted.count)
        with contextlib.ExitStack() as stack:
            pages = stack.enter_context(visits(nodes)) if wanted.pages else {}
            ours = croncord(nodes, nodes.directory, wanted.count)
        found[f"CronCord, {wanted.nodes} nodes"] = ours
        if can_run():
            found["the system's cron"] = cron(nodes.directory, wanted.count)
    least = max(start.late_ms for start in found["bare spawn"])
    heading(f"{wanted.count} due at once ({machine()})")
    for what, begun in found.items():
        late = [start.late_ms for start in begun]
        tell(what, late, f"last start {max(late) / least:.2f} times the bare one")
        if len(late) != wanted.count:
            echo(f"{what}: {len(late)} starts instead of {wanted.count}")
    if pages:
        since = ours[0].nominal - AHEAD_SECONDS
        tell("a page of jobs just before", [ms for at, ms in pages.items() if -5 < at - since < 0])
        tell("a page of jobs meanwhile", [ms for at, ms in pages.items() if at >= since])
        first, last = ours[0].nominal, max(start.at for start in ours)
        starting = [ms for at, ms in pages.items() if first <= at <= last]
        tell("of these, from the instant to the last start", starting)


if __name__ == "__main__":
    main()
