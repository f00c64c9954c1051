"""The gate's policy for flaky tests, which docs/internals/testing.md describes."""

import inspect
import os
import re
import subprocess
import sys
from collections import defaultdict

import pytest

from tests.support.nodes import fleet

MAX_FILES = 3
PROTECTED_MARKERS = {"no_rerun", "simulation"}
PROTECTED_FOLDERS = {
    *("simulation", "packages", "deploy", "raft", "state", "scheduler", "storage", "logs"),
    *("node", "daemon", "service", "discovery", "sso"),
}
PROTECTED_WORDS = {
    "kills": "kill|sigkill|sigterm|sigstop|crash|shutdown|failover|surviv|dead(?!l)|stop|leader",
    "double runs": "twice|once|double|duplicate|idempoten|overlap|handover|repeat|tick|locks?_"
    "|second_run|scheduled_(run|time)",
    "lost data": "lost|lose|loss|backup|restor|recorded|restart|repair|atomic|membership|power"
    "|disk|history|join_|(own|reused)_fleet",
    "permissions": "permission|rights|role|grant|team|viewer|forbidden|denied|40[13]|access(?!ib)"
    "|auth|unauth|revo[ck]|identity|isolation|unix_user|secret|credential|tls|ca_|token"
    "|admin|operator|root|another_user|may_",
    "upgrades": "upgrade|release|rollback|migrat|level|older",
}
"""Beginnings of words in a test's path, name or source. A false match only prevents a rerun."""
_SOCKET_WARNINGS = r"[Uu]nclosed (<socket\.|<ssl\.|<StreamWriter|transport|connection)"
_LOG_LINES = 40


def pytest_addoption(parser):
    parser.addoption(
        "--gate",
        action="store_true",
        help=f"rerun up to {MAX_FILES} failed files, and only warn about unclosed sockets",
    )
    parser.addoption("--no-reruns", action="store_true", help="with --gate: rerun nothing")


def pytest_configure(config):
    if not config.getoption("gate"):
        return
    # The warning comes with a later garbage collection, and would fail an unrelated test.
    config.addinivalue_line("filterwarnings", f"default:{_SOCKET_WARNINGS}:ResourceWarning")
    if not hasattr(config, "workerinput") and not config.getoption("no_reruns"):
        config.pluginmanager.register(Reruns(config))


@pytest.fixture(scope="module", autouse=True)
def _forget_node_logs():
    fleet.LOGS.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        report.protection = protection_of(item)
        if report.when == "teardown":
            report.protection = "failed in a teardown, which may check earlier tests too"
        for path in fleet.LOGS:
            if path.exists():
                lines = path.read_text(errors="replace").splitlines()[-_LOG_LINES:]
                report.sections.append((f"End of the node log {path}", "\n".join(lines)))
    return report


def protection_of(item) -> str | None:
    """Return why a failure of this test is final, or None if it may be rerun."""
    if markers := PROTECTED_MARKERS & {it.name for it in item.iter_markers()}:
        return f"has the marker {min(markers)}"
    if folders := PROTECTED_FOLDERS & set(item.nodeid.partition("::")[0].split("/")):
        return f"is in the folder {min(folders)}"
    # Playwright's method is about ARIA roles.
    text = f"{item.nodeid} {inspect.getsource(item.function)}".replace("get_by_role", "")
    for subject, words in PROTECTED_WORDS.items():
        if found := re.search(rf"(?<![a-z0-9])({words})", text.lower()):
            return f'may be a test of {subject} ("{found[1]}")'
    return None


class Reruns:
    """Runs the failed files once more, each in a new process, after pytest's own report."""

    def __init__(self, config):
        self._config = config
        self._failures = []

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self._failures.append(report)

    pytest_collectreport = pytest_runtest_logreport

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session, exitstatus):
        yield
        is_complete = not self._config.getoption("maxfail")
        if exitstatus != pytest.ExitCode.TESTS_FAILED or not self._failures or not is_complete:
            return
        terminal = self._config.get_terminal_writer()
        files = defaultdict(list)
        for report in self._failures:
            files[report.fspath].append(report.nodeid)
        if obstacle := self._obstacle(len(files)):
            terminal.line(f"No rerun: {obstacle}.", red=True)
            return
        passed = {path: self._rerun(path, terminal) for path in files}
        for path, tests in files.items():
            if not passed[path]:
                terminal.line(f"FAILED again: {path}", red=True)
                continue
            for test in dict.fromkeys(tests):
                terminal.line(
                    f"FLAKY {test} passed on its rerun. Explain its failure above.", yellow=True
                )
        if all(passed.values()):
            session.exitstatus = pytest.ExitCode.OK

    def _obstacle(self, file_count):
        if file_count > MAX_FILES:
            return f"{file_count} files failed, and the limit is {MAX_FILES}"
        for report in self._failures:
            # A report has no such attribute after a crashed worker or a collection error.
            if protection := getattr(report, "protection", "did not run to its end"):
                return f"{report.nodeid} {protection}"
        return None

    def _rerun(self, path, terminal) -> bool:
        terminal.sep("=", f"RERUN {path}")
        terminal.flush()
        option = self._config.option
        command = [sys.executable, "-m", "pytest", "-q", "--gate", "--no-reruns"]
        if option.no_skips:
            command.append("--no-skips")
        command += ["-m", option.markexpr, "-k", option.keyword, path]
        # An option such as --part would select other tests of the file this time.
        environment = os.environ | {"PYTEST_ADDOPTS": ""}
        return subprocess.call(command, cwd=self._config.rootpath, env=environment) == 0
