"""How the whole suite runs, and its options."""

import os
import signal
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from tests.support.nodes import fork_server
from tests.support.servers import late_connections
from tests.support.system.container_runtimes import RUNTIME, RUNTIMES

pytest_plugins = [f"tests.plugins.{it}" for it in ("selection", "scheduling", "costs", "flaky")]

# Container images often tell Python to write no bytecode. The tests start hundreds of processes, and
# each would compile the whole package: bytecode is kept then, but in the virtual environment.
if sys.dont_write_bytecode:
    sys.dont_write_bytecode = False
    sys.pycache_prefix = str(Path(sys.prefix) / "bytecode")
    os.environ["PYTHONPYCACHEPREFIX"] = sys.pycache_prefix
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# In a container or unit of systemd, the code under test would take itself for the service.
os.environ.pop("NOTIFY_SOCKET", None)

# The scripts of most tests use the test's own directory, so nodes run them as the user of the tests.
os.environ["CRONCORD_TRUST_EDITORS"] = "true"
if os.geteuid() == 0:
    os.environ |= {"CRONCORD_JOB_USER": "root", "CRONCORD_ALLOW_OTHER_USERS": "true"}

# A shell ignores SIGINT in what it starts with `&`, and children inherit that; the tests of
# Ctrl-C need programs that can be interrupted.
signal.signal(signal.SIGINT, signal.default_int_handler)

# How long an example takes says how busy the machine is, not whether the code is right.
settings.register_profile(
    "fresh", deadline=None, suppress_health_check=[HealthCheck.too_slow], max_examples=1000
)
# The same examples each time: a change is judged by itself, not by what chance finds that day.
settings.register_profile(
    "patient", settings.get_profile("fresh"), max_examples=100, derandomize=True
)
settings.load_profile("patient")


@pytest.fixture(autouse=True)
def _keep_umask():
    """Undo the change of a test that runs `serve` in this process."""
    before = os.umask(0o022)
    os.umask(before)
    yield
    os.umask(before)


def pytest_addoption(parser):
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="write the transcripts anew, see tests/support/datadriven.py",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config):
    """Spread the whole default run over all cores, where pytest-xdist is there, unless `-n` says else.

    What was chosen runs in this process. Tests with a mark of their own start real nodes, or compare
    costs: the Makefile says which of them bear others beside them.
    """
    is_whole = config.args_source is config.ArgsSource.TESTPATHS
    is_default = config.getoption("markexpr") in config.getini("addopts")
    is_worker = "PYTEST_XDIST_WORKER" in os.environ
    if is_whole and is_default and not is_worker and config.getoption("numprocesses", 0) is None:
        config.option.numprocesses = "logical"


def pytest_sessionstart():
    fork_server.enable()
    late_connections.close_them()


def pytest_collection_modifyitems(config, items):
    """Deselect the tests whose `runtimes` marks exclude the chosen container runtime."""
    kept, others = [], []
    for item in items:
        lists = [mark.args for mark in item.iter_markers("runtimes")]
        if unknown := {RUNTIME}.union(*lists).difference(RUNTIMES):
            raise pytest.UsageError(f"no container runtime {unknown}; choose from {RUNTIMES}")
        (kept if all(RUNTIME in it for it in lists) else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = kept
