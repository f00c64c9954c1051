"""Shared parts of the aims benchmark: rows, the baseline release, and CPU time of other processes."""

import contextlib
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import psutil
import pytest
from harness import Client, FleetNode, each_at_once, wait_for
from page_clients import AS_BROWSER

from tests import ROOT
from tests.support.releases import releases

BASELINE = releases()[-1]
BASELINE_NAME = BASELINE.version.removesuffix(".dev0")
NO_WORSE = 1.25
"""The aim for a ratio to the baseline, which allows for the spread of a few rounds."""
REST_SHARE = 0.1
"""Processes are at rest when they use less than this share of a core."""
STARVED_SHARE = 0.8
WAIT_SECONDS_MAX = 1200


class UnavailableError(Exception):
    """The host lacks something that a group needs."""


class Row(NamedTuple):
    """One line of the table."""

    what: str
    value: float
    control: float | None
    unit: str
    aim: float | None = None
    """The highest ratio that meets the aim, or the highest value if there is no control."""
    note: str = ""

    @property
    def ratio(self) -> float | None:
        return self.value / self.control if self.control else None

    @property
    def aim_text(self) -> str:
        if self.aim is None:
            return ""
        return f"{self.aim:g} {self.unit}" if self.control is None else f"{self.aim:g}"

    @property
    def verdict(self) -> str:
        if self.aim is None:
            return ""
        figure = self.value if self.control is None else self.ratio
        if figure is None:
            return "NOT MEASURED"
        return "met" if figure <= self.aim else "MISSED"


def number_text(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


class Member(NamedTuple):
    """A running member with a year of history."""

    url: str
    pid: int
    cookies: dict[str, str]
    """The `Cookie` header of each user."""
    run_count: int
    history_bytes: int

    def browser(self, user: str) -> Client:
        return Client(self, {"Cookie": self.cookies[user], **AS_BROWSER})


class Setup:
    """The options, and the year-old members, which start when a group first needs them."""

    def __init__(self, data: Path, dkron: Path | None) -> None:
        self.dkron = dkron
        self._data = data
        self._stack = contextlib.ExitStack()
        self._members: list[Member] = []

    def year_old(self) -> list[Member]:
        """Return a member of this checkout and one of the baseline, each on data of its own code."""
        if not self._members:
            sources = {"checkout": ROOT, BASELINE_NAME: baseline_source()}
            compile_sources(*sources.values())
            starting = [
                self._stack.enter_context(_year_old_member(source, self._data / name))
                for name, source in sources.items()
            ]
            members = [Member(**read()) for read in starting]
            for member in members:
                wait_for_rest(member.pid, 3)  # the first start indexes the history
            self._members = members
        return self._members

    def close(self) -> None:
        """Stop the year-old members."""
        self._members = []
        self._stack.close()


@contextlib.contextmanager
def _year_old_member(source: Path, data: Path) -> Iterator[Callable[[], Any]]:
    """Start a member; gives a function that waits for it and returns the fields of `Member`."""
    command = [sys.executable, str(Path(__file__).with_name("year_old_member.py")), str(data)]
    environment = os.environ | {"PYTHONPATH": f"{source}:{source / 'benchmarks' / 'scale'}"}
    with subprocess.Popen(
        command, cwd=source, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:

        def read() -> Any:
            assert process.stdout is not None
            line = process.stdout.readline()
            assert line, f"the member in {data} did not start"
            return json.loads(line)

        yield read


def baseline_source() -> Path:
    try:
        return Path(BASELINE.source)
    except pytest.skip.Exception as error:
        raise UnavailableError(f"release {BASELINE_NAME} {error.msg}") from None


def compile_sources(*sources: Path) -> None:
    """Write bytecode as an installation does, so that no measured process has to compile."""
    packages = [str(source / "croncord") for source in sources]
    subprocess.run([sys.executable, "-m", "compileall", "-q", *packages], check=True)


def cpu_ms(pid: int) -> float:
    """Return the CPU time of all threads of a process. `/proc` would round it to 10 ms."""
    return 1000 * time.clock_gettime(~pid << 3 | 2)  # the clock of `clock_getcpuclockid`


def family(pid: int) -> list[psutil.Process]:
    """Return a process and its descendants."""
    process = psutil.Process(pid)
    return [process, *process.children(recursive=True)]


def family_cpu_ms(pid: int) -> float:
    """Return the CPU time of a process and its descendants, including those that have ended."""
    used = 0.0
    for process in family(pid):
        with contextlib.suppress(psutil.NoSuchProcess, OSError):  # its parent gets its time
            ended = process.cpu_times()
            used += cpu_ms(process.pid) + 1000 * (ended.children_user + ended.children_system)
    return used


def core_percent(pids: list[int], seconds: float) -> list[float]:
    """Let time pass, and return the share of a core that each process and its descendants used."""
    before, began = [family_cpu_ms(pid) for pid in pids], time.monotonic()
    time.sleep(seconds)
    passed_ms = 1000 * (time.monotonic() - began)
    return [
        100 * (family_cpu_ms(it) - then) / passed_ms for it, then in zip(pids, before, strict=True)
    ]


def wait_for_rest(pid: int, seconds: float = 0.5) -> None:
    """Wait until a process and its descendants have been at rest for so long.

    On an overloaded host, a busy process also gets little CPU time, but it keeps waiting for a core.
    """
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        before, began = _queued_seconds(pid), time.monotonic()
        (percent,) = core_percent([pid], seconds)
        is_starved = _queued_seconds(pid) - before > STARVED_SHARE * (time.monotonic() - began)
        if percent < 100 * REST_SHARE and not is_starved:
            return
    raise TimeoutError(f"process {pid} was not at rest within {WAIT_SECONDS_MAX} s")


def _queued_seconds(pid: int) -> float:
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[1]) / 1e9


def start_jobs(node: FleetNode, jobs: list[str]) -> None:
    def start(client: Client, job: str) -> None:
        client.raw("POST", f"/api/v1/jobs/{job}/run", {})

    each_at_once(node, 4, jobs, start)


def wait_for_runs(node: FleetNode) -> None:
    wait_for(lambda: not node.get("/api/v1/cluster")["open_runs"], WAIT_SECONDS_MAX, "the runs")


def request_ms(pid: int, request: Callable[[], object]) -> float:
    """Return the CPU time of a server for a request, with what it does right after the response."""
    before = _settled_cpu_ms(pid)
    request()
    return _settled_cpu_ms(pid) - before


def _settled_cpu_ms(pid: int) -> float:
    used = cpu_ms(pid)
    for _ in range(25):
        time.sleep(0.002)
        before, used = used, cpu_ms(pid)
        if used == before:
            break
    return used


def in_turns(measures: Mapping[str, Callable[[], float]], rounds: int) -> dict[str, float]:
    """Take each measurement in turn, so that the host's drift affects all alike; returns medians."""
    taken = [[measure() for measure in measures.values()] for _ in range(rounds)]
    return dict(zip(measures, map(statistics.median, zip(*taken, strict=True)), strict=True))


class UnrelatedRuns:
    """Measures requests that each follow the run of a job that has nothing to do with them."""

    _JOB = "zz-unrelated"

    def __init__(self, node: Any, pid: int) -> None:
        self._client, self._pid = Client(node), pid
        self._client.raw("POST", "/api/v1/jobs", {"name": self._JOB, "script": "true"})

    def request_ms(self, client: Client, path: str) -> float:
        run = self._client.call("POST", f"/api/v1/jobs/{self._JOB}/run", {})
        state = self._client.call("GET", f"/api/v1/runs/{run['id']}?wait=50")["state"]
        assert state == "succeeded", f"the unrelated run is {state}"
        time.sleep(0.1)  # its record and log are stored
        return request_ms(self._pid, lambda: client.raw("GET", path))
