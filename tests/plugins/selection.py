"""Which tests are in the gate, how a run is split into parts, and whether tests may be skipped."""

import argparse
import re

import pytest

SUITES = ("slow", "guard", "browser", "hostile", "cluster", "simulation", "heavy")
"""A test belongs to the first of these markers that it has."""

GATE_FILES = {
    "tests/cluster": """
        access_everywhere backup_and_restore beginner_pages conversion graceful_shutdown
        idempotency_failover job_isolation logs_as_printed logs_live membership notifications python_client recorded_data rolling_upgrade
        runs_survive stalled_leader team_isolation unix_users waiting_failover worker_identity workers
    """,
    "tests/browser": """
        browser_failover browser_form browser_jobs browser_logs browser_sign_in
    """,
    "tests/simulation": """
        batch_simulation capability_simulation cluster_bugs cluster_every_second cluster_simulation
        cluster_transcripts cluster_workflows failure_simulation raft_guarantees raft_idle
        raft_mistakes raft_roster raft_scenarios raft_simulation raft_slow_disks raft_stalled_loop
        promises workflow_simulation
        data_dir_contract history_contract repair_simulation replica_contract runner_contract
    """,
    "tests/clients": "",
    "tests/guard": "",
}
"""In these folders, any other file is `full`, so that new files do not lengthen the gate."""


def suite_of(item) -> str:
    markers = {it.name for it in item.iter_markers()}
    if "smoke" in markers:
        return "smoke"
    return next((it for it in SUITES if it in markers), "unit")


def sweep(cases, in_gate=2):
    """Return the cases for `parametrize`, with all but the first few marked `full`."""
    cases = list(cases)
    return [*cases[:in_gate], *(pytest.param(it, marks=pytest.mark.full) for it in cases[in_gate:])]


def pytest_addoption(parser):
    parser.addoption(
        "--part", type=_part, metavar="K/N", help="run the Kth of N parts of the selected tests"
    )
    parser.addoption("--no-skips", action="store_true", help="count a skipped test as a failure")


def _part(text):
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]):
        raise argparse.ArgumentTypeError(f"{text} is not a part; the first of three is 1/3")
    return int(found[1]), int(found[2])


def pytest_itemcollected(item):
    folder = "/".join(item.nodeid.split("/")[:2])
    if folder not in GATE_FILES or suite_of(item) == "smoke":
        return
    if item.path.stem.removeprefix("test_") not in GATE_FILES[folder].split():
        item.add_marker("full")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    """Distribute the tests that remain after `-m` and `-k` over the parts in turn."""
    yield
    if not config.getoption("part"):
        return
    part, count = config.getoption("part")
    numbers, kept, others = {}, [], []
    for item in items:
        # The tests of a file share their nodes, so they stay together.
        key = item.path if item.get_closest_marker("cluster") else item
        number = numbers.setdefault(key, len(numbers))
        (kept if number % count == part - 1 else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = kept


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    return _report_skip(item.config, (yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return _report_skip(collector.config, (yield))


def _report_skip(config, report):
    if not report.skipped or not isinstance(report.longrepr, tuple):
        return report
    reason = report.longrepr[2]
    if config.getoption("no_skips"):
        report.outcome, report.longrepr = "failed", f"{reason} (a skip counts as a failure)"
    else:
        report.longrepr = (report.fspath, 1, reason)  # one summary line for each file and reason
    return report
