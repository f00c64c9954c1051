"""Prints the CPU time of each suite, and the files that took longest."""

import os
import time
from collections import Counter
from contextlib import suppress

import psutil
import pytest

from tests.plugins.selection import suite_of
from tests.support.nodes import fork_server

BUDGETS = {
    "unit": 350,
    "smoke": 80,
    "heavy": 910,
    "simulation": 100,
    "browser": 200,
    "cluster": 600,
    "hostile": 80,
}
"""CPU seconds in the gate. Machines differ too much for a budget to fail a run."""
_REPORTED_FILES = 15
_COUNTED = pytest.StashKey[tuple[float, float]]()
_ENDS_GROUP = pytest.StashKey[bool]()


def pytest_configure(config):
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Costs())


def pytest_collection_finish(session):
    session.config.stash[_COUNTED] = _cpu_seconds(), time.process_time()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item, nextitem):
    # Listing the processes takes longer than most tests, so tests are measured in groups.
    item.stash[_ENDS_GROUP] = (
        nextitem is None or nextitem.path != item.path or suite_of(nextitem) != suite_of(item)
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if item.stash.get(_ENDS_GROUP, False):
        stash, now = item.config.stash, (_cpu_seconds(), time.process_time())
        total, own = (new - old for new, old in zip(now, stash[_COUNTED], strict=True))
        # The total falls when a browser ends without waiting for its processes.
        report.suite, report.cpu_seconds = suite_of(item), max(total, own)
        stash[_COUNTED] = now
    return report


class Costs:
    """Sums the reports of all workers."""

    def __init__(self):
        self._seconds, self._file_cpu, self._suite_cpu = Counter(), Counter(), Counter()

    def pytest_runtest_logreport(self, report):
        self._seconds[report.fspath] += report.duration
        if hasattr(report, "cpu_seconds"):
            self._file_cpu[report.fspath] += report.cpu_seconds
            self._suite_cpu[report.suite] += report.cpu_seconds

    def pytest_terminal_summary(self, terminalreporter, config):
        if len(self._seconds) <= _REPORTED_FILES:
            return
        terminalreporter.section("slowest files")
        for path, seconds in self._seconds.most_common(_REPORTED_FILES):
            terminalreporter.line(f"{seconds:6.0f} s {self._file_cpu[path]:6.0f} s CPU  {path}")
        terminalreporter.section("CPU time of each suite")
        for suite, seconds in self._suite_cpu.most_common():
            line = f"{seconds:6.0f} s  {suite:<10}"
            if config.getoption("gate") and suite in BUDGETS:
                line += f"  {seconds / BUDGETS[suite]:4.0%} of its budget of {BUDGETS[suite]} s"
            terminalreporter.line(line)


def _cpu_seconds() -> float:
    """Return the CPU time of this process and its descendants, both running and ended."""
    total = sum(os.times()[:4]) + fork_server.cpu_seconds
    try:
        running = psutil.Process().children(recursive=True)
    except psutil.AccessDenied:  # /proc is mounted with hidepid
        return total
    for process in running:
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])
    return total
