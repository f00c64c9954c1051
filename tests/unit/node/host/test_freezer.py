"""A frozen process comes back by itself, also when one of the two that watch over it is killed."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from croncord.node.host import freezer_worker
from croncord.node.host.freezer_worker import look
from tests.support.waiting import wait_until

WORKER = """
import os, runpy, sys, time
time.sleep = lambda seconds: seconds > 60 and os.read(0, 1)
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""
"""Runs the worker so that a freeze of minutes lasts until its standard input is closed."""


def wait_for_state(pid, letters):
    wait_until(lambda: look(pid)[0] in letters, f"process state {letters}")


def children(pid):
    return [int(n) for n in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


@pytest.fixture
def sleeper():
    process = subprocess.Popen(["/bin/sleep", "600"])
    yield process
    process.kill()
    process.wait()


def test_a_frozen_node_continues_though_a_watcher_and_the_request_die(sleeper):
    command = [sys.executable, "-I", "-S", "-c", WORKER, freezer_worker.__file__]
    with subprocess.Popen([*command, str(sleeper.pid), "600"], stdin=subprocess.PIPE) as watcher:
        wait_for_state(sleeper.pid, "T")
        (other,) = children(watcher.pid)
        for pid in (watcher.pid, other):
            os.kill(pid, signal.SIGTERM)
        watcher.kill()
        watcher.wait()
        assert look(sleeper.pid)[0] == "T"
    wait_for_state(sleeper.pid, "S")


def test_a_process_that_is_gone_is_let_be():
    gone = subprocess.Popen(["/bin/true"])
    gone.wait()
    assert freezer_worker.look(gone.pid) == ("", "")
    freezer_worker.send(gone.pid, "", signal.SIGSTOP)
    freezer_worker.send(os.getpid(), "another start", signal.SIGSTOP)
