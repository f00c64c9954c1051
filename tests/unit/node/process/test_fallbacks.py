"""The runner falls back when a system call, a control group or the compiled shim fails."""

import asyncio
import contextlib
import errno
import logging
import os
import resource
import shutil
import signal
import subprocess
import sys

import pytest

from croncord.node.host import daemon_process
from croncord.node.process import forker, launcher
from croncord.node.process.cgroup_root import CgroupRoot, find_home
from croncord.node.shim import kill, spawn, usage
from tests.support.prerequisites import needs_compiled_shim
from tests.support.system.restricted_machine import restricted
from tests.support.waiting import eventually, wait_until

pytestmark = pytest.mark.heavy

only_compiled = pytest.mark.parametrize(
    "watcher", [pytest.param("compiled", marks=needs_compiled_shim)]
)


def failing(number):
    def fail(*_arguments, **_options):
        raise OSError(number, os.strerror(number))

    return fail


@contextlib.contextmanager
def sleeper(**options):
    with subprocess.Popen(["sleep", "600"], **options) as process:
        try:
            yield process
        finally:
            process.kill()


# Signals


@pytest.mark.parametrize("number", [errno.ENOSYS, errno.EPERM, errno.EMFILE])
@pytest.mark.parametrize("call", ["os.pidfd_open", "signal.pidfd_send_signal"])
def test_signal_reaches_only_the_right_process_without_pidfds(monkeypatch, call, number):
    monkeypatch.setattr(call, failing(number), raising=False)
    with sleeper() as process:
        seen = kill.look(process.pid)
        kill.send(seen._replace(started=seen.started + 1), signal.SIGKILL)
        kill.send(seen, signal.SIGTERM)
        process.kill()  # the first deadly signal is the one reported
        assert process.wait() == -signal.SIGTERM


WITH_FEW_DESCRIPTORS = """
import os, resource, signal, sys
from croncord.node.shim import kill

process = kill.look(int(sys.argv[1]))
lowest_free = os.dup(0)
os.close(lowest_free)
resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free + int(sys.argv[2]),) * 2)
kill.send(process, signal.SIGTERM)
"""


@pytest.mark.parametrize("free", [0, 1])
def test_signal_is_sent_when_descriptors_run_out(free):
    with sleeper() as process:
        command = [sys.executable, "-c", WITH_FEW_DESCRIPTORS, str(process.pid), str(free)]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
        process.kill()
        assert process.wait() == -signal.SIGTERM


def test_script_gets_term_when_no_process_can_be_searched_for():
    with sleeper(start_new_session=True) as process:
        kill.KillSequence(failing(errno.EMFILE), 600, first=lambda: process.pid)
        process.kill()
        assert process.wait() == -signal.SIGTERM


def test_member_of_a_process_group_that_was_not_found_does_not_stay_stopped(monkeypatch):
    with sleeper(process_group=0) as found, sleeper(process_group=found.pid) as other:
        killpg, sent = os.killpg, []

        def signal_and_wait(group, number):
            killpg(group, number)
            sent.append(number)
            if number == signal.SIGSTOP:
                wait_until(lambda: kill.look(other.pid).is_stopped, "STOP to take effect")

        monkeypatch.setattr(os, "killpg", signal_and_wait)
        kill.KillSequence(lambda: iter([kill.look(found.pid)]), 0).step()
        assert signal.SIGSTOP in sent
        assert not kill.look(other.pid).is_stopped


# Other system calls


def test_descriptors_are_closed_only_up_to_the_highest_open_one(monkeypatch):
    ranges = []
    monkeypatch.setattr(os, "closerange", lambda *given: ranges.append(given))
    high = os.dup2(0, 900)
    try:
        spawn.close_from(4)
    finally:
        os.close(high)
    assert ranges == [(4, 901)]


def test_memory_is_measured_without_smaps_rollup(monkeypatch):
    def open_on_old_kernel(path, mode):
        return open(path.replace("smaps_rollup", "missing"), mode)  # noqa: PTH123

    monkeypatch.setattr(usage, "open", open_on_old_kernel, raising=False)
    assert usage._proportional_bytes(os.getpid()) > 0


def test_limit_of_open_files_that_cannot_be_restored_is_logged(monkeypatch, caplog):
    monkeypatch.setattr(daemon_process, "_OPEN_FILES", (17, 17))
    monkeypatch.setattr(resource, "prlimit", failing(errno.EPERM))
    daemon_process.restore_open_files(os.getpid())
    assert "they inherit the daemon's limit" in caplog.text


async def restart(bench):
    await bench.runner.stop()
    bench.runner = bench.fresh_runner()
    await bench.runner.start()


async def test_run_starts_where_fallocate_is_refused(bench, monkeypatch):
    popen, prefix = subprocess.Popen, restricted(refuse={"fallocate": errno.EPERM})
    monkeypatch.setattr(subprocess, "Popen", lambda it, **more: popen([*prefix, *it], **more))
    await restart(bench)
    key, end = await bench.run('stat -c %s "$(dirname "$0")/result"; exit 3')
    assert (end.outcome, end.exit_code, bench.logs.output(key)) == ("exited", 3, b"16384\n")


# Control groups


@pytest.mark.parametrize("fields", [{}, {"nice": 1}], ids=["spawned", "forked"])
async def test_run_starts_when_its_control_group_cannot_be_joined(bench, tmp_path, fields):
    bench.groups = CgroupRoot({"members": tmp_path / "no-cgroup"})
    await restart(bench)
    key, end = await bench.run("echo once; exit 3", **fields)
    assert (end.outcome, end.exit_code, bench.logs.output(key)) == ("exited", 3, b"once\n")
    assert "the script ran without a cgroup" in end.detail


async def test_run_with_a_cpu_limit_does_not_start_outside_its_control_group(bench, tmp_path):
    home = tmp_path / "no-cgroup"
    bench.groups = CgroupRoot({"members": home, "cpu": home})
    await restart(bench)
    request = bench.request("true", cpu_percent=50)
    group = home / f"{request.key.run_id}.1"
    group.mkdir(parents=True)
    (group / "cpu.max").touch()
    await bench.runner.launch(request)
    end = await bench.runner.wait(request.key)
    assert end.outcome == "start_failed"
    assert "cannot move the script into its cgroup" in end.detail


def home_with(directory, other_mount=b""):
    (directory / "cgroup.procs").touch()
    own = b"30 23 0:26 / %s rw - cgroup2 cgroup2 rw\n" % os.fsencode(directory)
    (directory / "mountinfo").write_bytes(other_mount + own)
    (directory / "cgroup").write_text("0::/\n")
    return find_home("me", directory, directory / "no-systemd")


def test_control_groups_that_cannot_be_read_are_not_used(tmp_path):
    home = home_with(tmp_path)
    assert not home.is_used
    assert "cgroup.controllers" in home.lacking


@pytest.mark.parametrize(
    "mount",
    [b"31 23 0:27 / /mnt rw - tmpfs  rw\n", b"31 23 0:27 / /mnt/caf\xe9\x0c rw - tmpfs none rw\n"],
    ids=["empty-source", "not-utf-8"],
)
def test_unusual_mount_does_not_hide_the_control_groups(tmp_path, mount):
    (tmp_path / "cgroup.controllers").touch()
    assert home_with(tmp_path, mount).is_used


# The compiled shim


def logged(caplog, text):
    return [message for message in caplog.messages if text in message]


async def test_start_logs_which_shim_is_in_use(bench, caplog):
    caplog.set_level(logging.INFO)
    await restart(bench)
    name = "compiled" if launcher.PROGRAM.exists() else "Python"
    assert len(logged(caplog, f"using the {name} shim")) == 1


async def test_code_stays_in_memory_when_it_cannot_be_written(bench, monkeypatch):
    with monkeypatch.context() as full_disk:
        full_disk.setattr("tempfile.TemporaryFile", failing(errno.ENOSPC))
        await restart(bench)
    for changes in ({}, {"nice": 1}):
        assert (await bench.run("exit 3", **changes))[1].exit_code == 3
    assert (await bench.run("sleep 600", timeout_seconds=1))[1].outcome == "timed_out"


@only_compiled
async def test_runs_that_the_compiled_shim_declines_are_logged_once(bench, tmp_path, caplog):
    bench.groups = CgroupRoot({"members": tmp_path / "no-cgroup"})
    await restart(bench)
    for _ in range(2):
        await bench.run("true")
    assert len(logged(caplog, "fork into a cgroup failed")) == 1


@only_compiled
async def test_python_shim_is_used_when_the_program_was_removed(bench, tmp_path, monkeypatch):
    copy = tmp_path / "zygote"
    shutil.copy(launcher.PROGRAM, copy)
    monkeypatch.setattr(launcher, "PROGRAM", copy)
    await restart(bench)
    copy.unlink()
    os.kill(bench.runner.zygote_pid, signal.SIGKILL)
    for _ in range(2):
        _, end = await asyncio.wait_for(bench.run("exit 3"), 60)
        assert end.exit_code == 3


async def test_zygote_is_replaced_after_a_failed_start(bench, monkeypatch):
    popen, failures = subprocess.Popen, [errno.EAGAIN]

    def start(*arguments, **options):
        return (failing(failures.pop()) if failures else popen)(*arguments, **options)

    monkeypatch.setattr(forker.subprocess, "Popen", start)
    os.kill(bench.runner.zygote_pid, signal.SIGKILL)
    await eventually(lambda: not failures, "the failed start")
    _, end = await asyncio.wait_for(bench.run("exit 3"), 60)
    assert end.exit_code == 3
