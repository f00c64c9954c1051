"""A pytest plugin: the order of the test files, and what each of them costs."""

import gc
import os
from collections import Counter, defaultdict

import pytest

from tests.support.nodes import fork_server

LONG_KINDS = ("cluster", "browser", "hostile", "simulation", "heavy")
LONGEST_FILES = ("test_browser_states.py", "test_openapi_conformance.py", "test_deb.py")
"""These take minutes, so they start first."""
_REPORTED_FILES = 15


def pytest_addoption(parser):
    parser.addoption(
        "--cpu-limit",
        type=float,
        metavar="SECONDS",
        help="fail a test without a marker that uses more CPU time",
    )


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        # Linux shares the CPU equally between sessions. In one session, a busy worker would
        # starve the processes that another worker's nodes run at low priority.
        os.setsid()
    else:
        config.pluginmanager.register(FileCosts())


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the modules and the collected tests, which stay until the end, out of garbage collections."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """Spread each kind of file evenly, so that some tests compute while others wait for nodes.

    The long kinds end early, so that no core finishes the run alone with one of them.
    """
    kinds = defaultdict(set)
    for item in items:
        kinds[item.path].update(_kinds_of(item))
    files = defaultdict(list)
    for path, found in kinds.items():
        files[next((it for it in LONG_KINDS if it in found), None)].append(path)
    position = {}
    for kind, paths in files.items():
        span = 0.85 if kind else 1.0
        position |= {path: span * number / len(paths) for number, path in enumerate(paths)}
    order = sorted(position, key=lambda it: (it.name not in LONGEST_FILES, position[it]))
    ranks = {path: rank for rank, path in enumerate(order)}
    items.sort(key=lambda item: ranks[item.path])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    config, now = item.config, _cpu_seconds()
    report.cpu_seconds = now - config.stash.get(_CPU_SECONDS, now)
    config.stash[_CPU_SECONDS] = now
    limit = config.getoption("cpu_limit")
    # The rules in tests/house read the whole source tree, and belong to every run.
    is_exempt = _kinds_of(item) or item.nodeid.startswith("tests/house/")
    is_limited = limit and call.when == "call" and not is_exempt
    if is_limited and report.passed and report.cpu_seconds > limit:
        report.outcome = "failed"
        report.longrepr = (
            f"The test used {report.cpu_seconds:.1f} s of CPU time; the limit is {limit:g} s. "
            "Make it cheaper, or mark it `heavy`."
        )
    return report


class FileCosts:
    """Prints the files that took longest."""

    def __init__(self):
        self._seconds, self._cpu_seconds = Counter(), Counter()

    def pytest_runtest_logreport(self, report):
        self._seconds[report.fspath] += report.duration
        self._cpu_seconds[report.fspath] += getattr(report, "cpu_seconds", 0)  # not after a crash

    def pytest_terminal_summary(self, terminalreporter):
        if len(self._seconds) <= _REPORTED_FILES:
            return
        terminalreporter.section("slowest files (CPU time excludes shared browsers)")
        for path, seconds in self._seconds.most_common(_REPORTED_FILES):
            terminalreporter.line(f"{seconds:6.0f} s {self._cpu_seconds[path]:6.0f} s CPU  {path}")


_CPU_SECONDS = pytest.StashKey[float]()


def _kinds_of(item) -> set[str]:
    return {it.name for it in item.iter_markers()} & {*LONG_KINDS, "guard", "slow"}


def _cpu_seconds() -> float:
    """Return the CPU time of this process and of the processes that it started and that ended."""
    return sum(os.times()[:4]) + fork_server.cpu_seconds
