"""Subprocesses with a timeout and output limits."""

import asyncio
import os
import signal

import pytest

from croncord.clock.bounded_process import TimedOut, TooMuchOutput, run_bounded
from tests.support.script_probes import Gate
from tests.support.system.processes import has_ended
from tests.support.waiting import HANG_SECONDS, eventually, wait_until

LEAVE_CHILD = "sleep 600 & echo $! >new; mv new pid"


@pytest.fixture
def shell(tmp_path):
    def start(script, **options):
        command = ("/bin/bash", "-c", f"cd {tmp_path}; {script}")
        return asyncio.create_task(run_bounded(command, **{"seconds": HANG_SECONDS} | options))

    return start


@pytest.fixture
def child_has_ended(tmp_path):
    return lambda: has_ended(int((tmp_path / "pid").read_text()))


async def test_status_and_output_up_to_the_limits_are_returned(shell):
    data = bytes(range(256)) * 4096
    limits = {"stdout_bytes_max": len(data), "stderr_bytes_max": 3}
    assert await shell("cat; echo no >&2; exit 3", stdin=data, **limits) == (3, data, b"no\n")


async def test_signal_is_a_negative_status_and_unread_input_is_no_error(shell):
    assert await shell("echo discarded; kill $$", stdin=bytes(2**20)) == (-signal.SIGTERM, b"", b"")


async def test_missing_program_is_an_os_error(tmp_path):
    with pytest.raises(FileNotFoundError):
        await run_bounded([str(tmp_path / "absent")], seconds=HANG_SECONDS)


@pytest.mark.parametrize(("stream", "fd"), [("stdout", 1), ("stderr", 2)])
async def test_output_above_the_limit_kills_the_group(shell, child_has_ended, stream, fd):
    with pytest.raises(TooMuchOutput) as raised:
        await shell(f"{LEAVE_CHILD}; echo hunter2 >&{fd}", **{f"{stream}_bytes_max": 7})
    assert getattr(raised.value, stream) == b"hunter2\n"
    assert "hunter2" not in repr(raised.value)
    await eventually(child_has_ended)


@pytest.mark.parametrize("end", ["wait", "exit 0"])
async def test_timeout_is_an_error_and_kills_the_group(shell, child_has_ended, tmp_path, end):
    task = shell(f"{LEAVE_CHILD}; {end}", seconds=0, stdout_bytes_max=1)
    await asyncio.sleep(0)
    wait_until((tmp_path / "pid").exists)  # blocks the loop, so the timeout has not begun
    with pytest.raises(TimedOut):
        await task
    await eventually(child_has_ended)


@pytest.mark.parametrize("loop_turns", range(1, 9))
async def test_cancellation_kills_the_group(shell, child_has_ended, tmp_path, loop_turns):
    """The start takes several turns of the event loop, and each can be the last one."""
    task = shell(f"{LEAVE_CHILD}; wait", stdout_bytes_max=1)
    for _ in range(loop_turns):
        await asyncio.sleep(0)
    wait_until((tmp_path / "pid").exists)
    task.cancel()
    await eventually(task.cancelled)
    await eventually(child_has_ended)


async def test_background_process_continues_and_can_write_to_the_stderr_file(shell, tmp_path):
    gate, errors = Gate(tmp_path / "gate"), tmp_path / "errors"
    with errors.open("wb") as file:
        assert (await shell(f"({gate.wait}; echo late >&2) &", stderr_file=file)).status == 0
    gate.open()
    await eventually(lambda: errors.read_text() == "late\n")


async def test_leftovers_are_killed_on_request(shell, child_has_ended):
    assert (await shell(LEAVE_CHILD, kill_leftovers=True)).status == 0
    await eventually(child_has_ended)


@pytest.mark.parametrize("new_session", [False, True])
async def test_session_is_new_only_on_request(shell, new_session):
    script = "cut -d' ' -f6 /proc/self/stat"
    finished = await shell(script, stdout_bytes_max=100, new_session=new_session)
    assert (int(finished.stdout) != os.getsid(0)) == new_session
