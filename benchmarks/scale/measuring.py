"""Shared parts of the scale benchmark: the running cluster, CPU measurements and results."""

import contextlib
import statistics
import time
from collections.abc import Callable, Iterator
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import probe
from year_old_cluster import START_SECONDS, YearOldCluster

# isort: split
# year_old_cluster adds the directory of this module to the path.
from harness import WITNESS, Fleet, FleetNode, starts

REST_SHARE = 0.1
"""A node is at rest when it uses less than this share of a core for `REST_SECONDS`."""
REST_SECONDS = 3.0
_SAMPLE_SECONDS = 0.1


class Result(NamedTuple):
    """One line of the table."""

    situation: str
    measured: str
    control: str
    figure: float
    """The number that the aim is about, in `unit`."""
    unit: str
    aim: str
    is_met: bool
    details: str = ""


class Bench:
    """Three members on the generated data, started when a row first needs them."""

    def __init__(
        self, data: YearOldCluster, scratch: Path, stack: contextlib.ExitStack, seconds: int
    ) -> None:
        self.data = data
        self.scratch = scratch
        self.seconds = seconds
        """The length of each phase that measures over time."""
        self._stack = stack

    @cached_property
    def fleet(self) -> Fleet:
        if not self.data.has_copies:
            # The first start indexes and checks the history. The copies then include that work.
            with self.data.running(1, program=probe.PROGRAM) as alone:
                wait_for_rest(alone.leader())
        fleet = self._stack.enter_context(self.data.running(program=probe.PROGRAM))
        for node in fleet.nodes:
            wait_for_rest(node)
        return fleet


def cpu_seconds(node: FleetNode) -> float:
    """Return the CPU time that a node's process has used."""
    return float(probe.ask(node.data_dir, "cpu_seconds"))


def cpu_ms_of(node: FleetNode, action: Callable[[], object]) -> float:
    """Return the CPU time that a node uses during an action."""
    before = cpu_seconds(node)
    action()
    return 1000 * (cpu_seconds(node) - before)


def median_cpu_ms(node: FleetNode, action: Callable[[], object], count: int) -> float:
    return statistics.median(cpu_ms_of(node, action) for _ in range(count))


def wait_for_rest(node: FleetNode) -> tuple[float, float]:
    """Wait until a node is at rest; returns when the rest began and the CPU time until then."""
    samples = [(time.monotonic(), cpu_seconds(node))]
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        time.sleep(_SAMPLE_SECONDS)
        now, used = time.monotonic(), cpu_seconds(node)
        samples.append((now, used))
        while now - samples[1][0] >= REST_SECONDS:
            del samples[0]
        began, before = samples[0]
        if now - began >= REST_SECONDS and used - before < REST_SHARE * (now - began):
            return began, before
    raise TimeoutError(f"{node.name} was not at rest within {START_SECONDS} s")


class Lateness:
    """A job that is due every second, judged by the times that its script writes."""

    def __init__(self, witness: Path) -> None:
        self._witness = witness

    def of(self, seconds: list[int]) -> list[float]:
        """Return the lateness in milliseconds of the runs that started for these Unix times."""
        late = {int(start.nominal): start.late_ms for start in starts(self._witness)}
        return [late[second] for second in seconds if second in late]


@contextlib.contextmanager
def job_every_second(node: FleetNode, directory: Path) -> Iterator[Lateness]:
    witness = directory / "every-second"
    job = {"name": "every-second", "schedule": "* * * * * *", "script": WITNESS % witness}
    node.post("/api/v1/jobs", job)
    try:
        time.sleep(2)
        yield Lateness(witness)
    finally:
        node.change("DELETE", "/api/v1/jobs/every-second")


def next_seconds(count: int) -> list[int]:
    """Return Unix times that begin after the next whole second, whose run is already decided."""
    first = int(time.time()) + 2
    return list(range(first, first + count))
