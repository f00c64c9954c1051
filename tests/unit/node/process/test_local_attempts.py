"""Attempts that start before the cluster knows them."""

import asyncio
import errno
import os
import signal

import pytest

from croncord.errors import Conflict, NotFound
from croncord.node.process import artifacts, ended_attempts, launch_spec, supervision
from croncord.protocol.log_frames import END, gap_bytes
from croncord.protocol.ports import LogKey
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy


async def launch(bench, script, **changes):
    request = bench.request(script, job_id="job", files_bytes=10**6, **changes)
    await bench.runner.launch_local(request)
    return request.key


async def run(bench, script, **changes):
    key = await launch(bench, script, **changes)
    await eventually(lambda: not bench.runner._attempts, "the attempt to leave the memory")
    return key


async def restart(bench):
    await bench.runner.stop()
    bench.runner = bench.fresh_runner()
    return await bench.runner.start()


async def test_result_log_and_artifacts_survive_a_reboot(bench, monkeypatch):
    key = await run(bench, 'echo oops; echo data > "$CRONCORD_FILES/a"; exit 3')
    for module in (supervision, artifacts):
        monkeypatch.setattr(module, "boot_id", lambda: "next")
    for _ in range(2):  # the first result is not committed
        assert await restart(bench) == bench.runner.active_attempts() == []
        assert set(bench.runner.local_attempts()) == {key}
        bench.runner.note_host_shutdown()
        await bench.runner.terminate(key, grace_seconds=0)
        await bench.runner.kill(key, grace_seconds=0)
        end = await bench.runner.wait(key)
        assert (end.exit_code, end.error, end.detail, end.files.count) == (3, "oops", "", 1)
        assert [it.stream for it in bench.logs.frames(key)] == [1, END]
        assert bench.logs.output(key.files).startswith(b"data\n")
    assert bench.runner.active_attempts() == [key]
    await bench.runner.forget(key)
    assert not bench.runner.local_attempts()
    with pytest.raises(NotFound):
        await bench.runner.wait(key)


async def test_running_scripts_are_known_after_a_restart_and_followed_on_wait(bench):
    gate = bench.gate()
    local = await launch(bench, f"echo hello; {gate}")
    ordinary = await bench.launch(f"{gate}", job_id="job")
    assert await restart(bench) == bench.runner.active_attempts() == [ordinary]
    assert set(bench.runner.scripts_of("job")) == {local, ordinary}
    assert bench.runner.local_scripts() == [local]
    assert local not in bench.logs.held
    with pytest.raises(Conflict):
        await bench.runner.forget(local)
    waiting = asyncio.create_task(bench.runner.wait(local))
    await bench.logs.until_output(local, b"hello")
    gate.open()
    assert (await waiting).exit_code == 0


@pytest.mark.parametrize("is_local", [False, True])
async def test_dead_shim_is_cleaned_up_without_a_log_store(bench, monkeypatch, is_local):
    monkeypatch.setattr(supervision, "PACK_SECONDS", 0.01)
    bench.logs.open = lambda *_, **__: asyncio.Future()
    request = bench.request("exec sleep 1000", job_id="job")
    await (bench.runner.launch_local if is_local else bench.runner.launch)(request)
    os.kill(bench.runner._attempts[request.key].supervision.shim.meta["pid"], signal.SIGKILL)
    await eventually(lambda: not bench.runner.scripts_of("job"), "the script's end")
    assert not bench.processes_of(request.key)


async def test_terminated_attempt_keeps_its_cause_under_a_new_key(bench):
    key, new = await launch(bench, "exec sleep 1000"), LogKey("new", 1)
    await bench.runner.terminate(key, grace_seconds=5)
    await eventually(lambda: not bench.runner.local_scripts(), "the script's end")
    await bench.runner.rename(key, new)
    assert set(bench.runner.local_attempts()) == {new}
    end = await bench.runner.wait(new)
    assert (end.key, end.outcome) == (new, "node_stopped")


def refuse(*_):
    raise OSError(errno.ENOSPC, "No space left on device")


@pytest.mark.parametrize("is_disk_full", [False, True])
async def test_start_failure_is_kept(bench, monkeypatch, is_disk_full):
    if is_disk_full:
        monkeypatch.setattr(ended_attempts, "write_private", refuse)
    key = await run(bench, "true", user="no-such-user")
    assert await restart(bench) == []
    assert set(bench.runner.local_attempts()) == {key}
    assert "does not exist" in (await bench.runner.wait(key)).detail


async def test_results_stay_in_memory_if_the_disk_is_full(bench, monkeypatch):
    monkeypatch.setattr(ended_attempts, "write_private", refuse)
    ran = await run(bench, "echo hello")
    monkeypatch.setattr(launch_spec, "_fresh", refuse)
    refused = await run(bench, "true")
    assert bench.runner.active_attempts() == []
    assert (await bench.runner.wait(ran)).exit_code == 0
    assert bench.logs.output(ran) == b"hello\n"
    assert "No space" in (await bench.runner.wait(refused)).detail
    await bench.runner.forget(ran, refused)
    assert not bench.runner.local_attempts()


async def test_disk_bound_drops_the_oldest_success_and_keeps_its_result(bench, monkeypatch):
    monkeypatch.setattr(ended_attempts, "BYTES_MAX", 50_000)
    script = 'yes | head -c 10000 | tee "$CRONCORD_FILES/a"; exit '
    keys = [await run(bench, script + code) for code in "100"]
    ends = [await bench.runner.wait(key) for key in keys]
    assert [(it.exit_code, it.files.count, it.files.left_out) for it in ends] == [
        (1, 1, 0),
        (0, 0, 1),
        (0, 1, 0),
    ]
    assert "dropped the log" in ends[1].detail
    gap, last = bench.logs.frames(keys[1])
    assert (gap_bytes(gap), last.stream) == (10000, END)
