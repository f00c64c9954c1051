"""The same thousand scripts due at one instant: on CronCord, by the system's cron, and spawned bare.

    python benchmarks/cluster/at_once.py [COUNT] [--nodes N]

Late is what a script notes as its first act, by its own clock, minus the instant. The last line of each
is also given as a ratio to the bare spawn, as many at once as there are processors, in the same run. Cron
takes part where this user may start it (needs root; `apt-get install cron`).
"""

import argparse
import os
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

from harness import (
    WITNESS,
    Fleet,
    FleetNode,
    Start,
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
AHEAD_SECONDS = 2
"""The leader begins its work on a run at most this long before the run is due."""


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
    """Have the cluster start so many new jobs at one instant."""
    witness, _ = schedule(nodes.leader(), place, count)
    return all_starts(witness, count)


def schedule(node: FleetNode, place: Path, count: int) -> tuple[Path, int]:
    """Create so many jobs that are due at one instant; returns their witness and that instant."""
    witness, due = place / "croncord.witness", int(time.time() + 6 + count / 200)
    at = datetime.fromtimestamp(due, UTC)
    job = {"script": WITNESS % witness, "schedule": f"@at {at:%Y-%m-%dT%H:%M:%SZ}"}
    jobs = [job | {"name": f"{place.name}-{number:05}"} for number in range(count)]
    node.post("/api/v1/jobs:apply", {"jobs": jobs})
    assert time.time() < due - AHEAD_SECONDS, "the host was too busy to create the jobs in time"
    return witness, due


def all_starts(witness: Path, count: int) -> list[Start]:
    """Wait for so many starts and return them."""
    wait_for(lambda: len(starts(witness)) >= count, WAIT_SECONDS, f"{count} starts")
    return starts(witness)


def main() -> None:
    """Measure each and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("count", nargs="?", type=int, default=1000)
    parser.add_argument("--nodes", type=int, default=3)
    wanted = parser.parse_args()
    found = {}
    with fleet(wanted.nodes) as nodes:
        found["bare spawn"] = bare(nodes.directory, wanted.count)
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


if __name__ == "__main__":
    main()
