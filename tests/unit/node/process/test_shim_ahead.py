"""A compiled shim is forked while its directory is written, and waits for it."""

import asyncio
import errno
import os
import signal
import sys
import threading

import psutil
import pytest

from croncord.node.process import launch_spec, launcher
from tests.support.prerequisites import needs_compiled_shim
from tests.support.system.processes import has_ended
from tests.support.waiting import HANG_SECONDS, eventually

WRITER = """
import asyncio, sys, time
from croncord.node.process.launcher import Launcher

async def main(directory, witness):
    it = Launcher()
    await it.start()
    plan = ("/", "/dev/null", "0 -1 1000 18 3 own -1 -1", "/bin/sh", "-c", f": > {witness}", "")
    with it.ask_ahead(directory, "", plan):
        print(it.pid, flush=True)
        time.sleep(600)

asyncio.run(main(*sys.argv[1:]))
"""

pytestmark = pytest.mark.parametrize(
    "watcher", [pytest.param("compiled", marks=needs_compiled_shim)]
)


def waits_for_a_lock(pid):
    with open("/proc/locks") as locks:  # noqa: PTH123
        return any("->" in line and str(pid) in line.split() for line in locks)


async def waiting_shim(zygote_pid):
    children = psutil.Process(zygote_pid).children
    await eventually(lambda: any(waits_for_a_lock(it.pid) for it in children()))
    (shim,) = children()
    return shim


@pytest.fixture
def slow_disk(monkeypatch):
    """Nothing is written before this is set."""
    write, goes_on = launch_spec._write, threading.Event()
    monkeypatch.setattr(
        launch_spec, "_write", lambda *given: goes_on.wait(HANG_SECONDS) and write(*given)
    )
    yield goes_on
    goes_on.set()


async def test_the_shim_is_there_first_and_starts_once_all_is_written(bench, slow_disk):
    running = asyncio.create_task(bench.run("echo $PPID"))
    shim = await waiting_shim(bench.runner.zygote_pid)
    slow_disk.set()
    key, end = await running
    assert (end.exit_code, int(bench.logs.output(key))) == (0, shim.pid)


async def test_a_zygote_that_dies_meanwhile_starts_nothing_twice(bench, slow_disk, tmp_path):
    running = asyncio.create_task(bench.run(f"echo began >> {tmp_path}/witness"))
    await waiting_shim(bench.runner.zygote_pid)
    os.kill(bench.runner.zygote_pid, signal.SIGKILL)
    slow_disk.set()
    assert (await running)[1].exit_code == 0
    assert (await bench.run("exit 3"))[1].exit_code == 3
    assert (tmp_path / "witness").read_text() == "began\n"


async def test_a_full_disk_is_named_and_the_shim_starts_nothing(bench, monkeypatch, tmp_path):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(launch_spec, "_place_script", refuse)
    _, end = await bench.run(f"touch {tmp_path}/witness")
    assert end.outcome == "start_failed"
    assert "No space left on device" in end.detail
    await eventually(lambda: not psutil.Process(bench.runner.zygote_pid).children())
    assert not (tmp_path / "witness").exists()


async def test_where_files_cannot_be_locked_the_other_shim_starts_it(bench, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(launcher.fcntl, "lockf", refuse)
    assert (await bench.run("exit 3"))[1].exit_code == 3


@pytest.mark.parametrize("is_written", [False, True])
async def test_no_shim_waits_for_a_daemon_that_was_killed(watcher, tmp_path, is_written):
    directory, witness = tmp_path / "run.1", tmp_path / "witness"
    command = [sys.executable, "-c", WRITER, directory, witness]
    daemon = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        shim = await waiting_shim(int(await daemon.stdout.readline()))
        if is_written:
            directory.mkdir()
            (directory / "order").write_text("{}")
    finally:
        daemon.kill()
        await daemon.wait()
    await eventually(lambda: has_ended(shim))
    assert witness.exists() == is_written
