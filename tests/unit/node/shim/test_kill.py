"""Ending trees of real processes: nothing of a run is left, and nothing else is touched."""

import asyncio
import errno
import fcntl
import os
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

from croncord.node.process.cleanup import end_runs
from croncord.node.process.shim_handle import ShimHandle
from croncord.node.shim import kill, rundir
from croncord.node.shim.rundir import read_json
from croncord.protocol.ports import LogKey
from tests.support.waiting import HANG_SECONDS, eventually, wait_until

pytestmark = pytest.mark.heavy

PYTHON = f"#!{sys.executable} -I\n"

READY = "print('ready', flush=True)\n"
FAMILY = {
    "a background child": "sleep 60 &\necho ready\nwait",
    "a child in a session of its own": "setsid sleep 60 &\necho ready\nwait",
    "a child that ignores TERM": "(trap '' TERM; echo ready; while :; do sleep 1; done) & wait",
    "a main process that ignores TERM": "trap '' TERM\necho ready\nwhile :; do sleep 1; done",
    "a main process that stopped itself": (
        "(until grep -q '^State:.T' /proc/$$/status; do sleep 0.01; done; echo ready) & "
        "kill -STOP $$"
    ),
    "a pipeline": "yes | sleep 60 &\necho ready\nwait",
    "a daemon that forked twice": (
        PYTHON + "import os, time\n"
        "if os.fork() == 0:\n"
        "    os.setsid()\n"
        "    if os.fork() == 0:\n"
        "        " + READY + "        time.sleep(60)\n"
        "    os._exit(0)\n"
        "time.sleep(60)\n"
    ),
    "a daemon that forked twice and cleaned its environment": (
        PYTHON + "import os, time\n"
        "if os.fork() == 0:\n"
        "    os.setsid()\n"
        "    if os.fork() == 0:\n"
        "        " + READY + "        os.execve('/bin/sleep', ['sleep', '60'], {})\n"
        "    os._exit(0)\n"
        "time.sleep(60)\n"
    ),
    "a child in another process group": (
        PYTHON + "import os, time\n"
        "if os.fork() == 0:\n"
        "    os.setpgid(0, 0)\n"
        "    " + READY + "time.sleep(60)\n"
    ),
    "a zombie that nobody collects": (
        PYTHON + "import os, time\nif os.fork() == 0:\n    os._exit(0)\n" + READY + "time.sleep(60)"
    ),
    "a family that goes on forking, each child gone before it is found": (
        "trap '' TERM\nf() { sleep 0.01; f & }\n"
        "for i in 1 2 3 4 5 6 7 8 9 10; do f & done; echo ready; sleep 60"
    ),
}


def below(pid: int) -> set[int]:
    return {process.pid for process in kill.below([pid])}


def directory(bench, key: LogKey) -> str:
    return str(bench.runs / f"{key.run_id}.{key.attempt}")


def shim_pid(bench, key: LogKey) -> int:
    return read_json(directory(bench, key), "meta")["pid"]


@pytest.mark.parametrize("family", FAMILY)
async def test_a_kill_leaves_no_process_of(bench, family):
    key = await bench.launch(FAMILY[family])
    await bench.logs.until_output(key, b"ready")
    shim = shim_pid(bench, key)
    family_pids = below(shim)
    assert family_pids
    await bench.runner.kill(key, grace_seconds=0 if "trap '' TERM" in FAMILY[family] else 5)
    end = await bench.runner.wait(key)
    assert (end.outcome, end.survivors) == ("killed", ())
    assert end.signalled_at is not None
    assert not {pid for pid in family_pids if (p := kill.look(pid)) and p.is_alive}
    assert bench.processes_of(key) == []


def is_locked(path) -> bool:
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


async def test_a_kill_ends_a_process_whose_main_thread_has_exited(bench, tmp_path):
    lock = tmp_path / "lock"
    key = await bench.launch(
        PYTHON + "import ctypes, fcntl, os, threading, time\n"
        f"fcntl.flock(os.open('{lock}', os.O_CREAT), fcntl.LOCK_EX)\n"
        f"threading.Thread(target=time.sleep, args=({HANG_SECONDS},)).start()\n"
        "print(os.getpid(), flush=True)\n"
        "ctypes.CDLL(None).pthread_exit(0)\n"
    )
    await bench.logs.until_output(key, b"\n")
    await eventually(lambda: kill.look(int(bench.logs.output(key))).state == "Z")
    assert is_locked(lock)
    await bench.runner.kill(key, grace_seconds=5)
    assert (await bench.runner.wait(key)).outcome == "killed"
    assert not is_locked(lock)


async def test_a_child_is_found_if_its_parent_exits_during_the_search(bench, monkeypatch):
    key = await bench.launch("(sleep 1000 & echo $!; wait) & exec sleep 1000")
    await bench.logs.until_output(key, b"\n")
    child, shim = kill.look(int(bench.logs.output(key))), shim_pid(bench, key)

    def end_parent_and_look(pid):
        if pid == child.parent:
            os.kill(pid, signal.SIGKILL)
            wait_until(lambda: kill.look(child.pid).parent == shim)
        return kill.look(pid)

    monkeypatch.setattr(kill, "look_at_own", end_parent_and_look)
    assert child.pid in below(shim)


@pytest.mark.parametrize("has_exited", [True, False])
def test_an_empty_search_confirms_no_kill_while_the_shim_has_children(has_exited):
    has_children = True
    ending = kill.KillSequence(lambda: iter(()), 600, has_children=lambda: has_children)
    ending.step()
    assert not ending.is_over
    has_children = not has_exited
    ending.hasten(-kill.KILL_SECONDS)
    ending.step()
    assert ending.is_over
    assert bool(ending.unseen) == has_children


async def test_term_lets_a_script_clean_up_within_the_grace(bench, tmp_path):
    key = await bench.launch(
        f"trap 'sleep 0.2; echo cleaned > {tmp_path}/witness; exit 7' TERM\n"
        "echo ready\nwhile :; do sleep 0.05; done"
    )
    await bench.logs.until_output(key, b"ready")
    await bench.runner.kill(key, grace_seconds=HANG_SECONDS)
    end = await bench.runner.wait(key)
    assert (end.outcome, end.exit_code, end.signal) == ("killed", 7, None)
    assert (tmp_path / "witness").read_text() == "cleaned\n"


async def test_the_whole_tree_gets_term_and_is_killed_when_the_grace_is_over(bench):
    stubborn = "trap 'echo term $0' TERM; echo ready $0; while :; do sleep 0.05; done"
    key = await bench.launch(
        f"set -- {shlex.quote(stubborn)}\n"
        'sh -c "$1" child & (setsid sh -c "$1" orphan &); exec sh -c "$1" main'
    )
    names = (b"main", b"child", b"orphan")
    for name in names:
        await bench.logs.until_output(key, b"ready " + name)
    await bench.runner.kill(key, grace_seconds=HANG_SECONDS)
    for name in names:
        await bench.logs.until_output(key, b"term " + name)
    shortened_at = time.monotonic()
    await bench.runner.kill(key, grace_seconds=1)
    end = await bench.runner.wait(key)
    assert time.monotonic() - shortened_at >= 1
    assert (end.outcome, end.signal, end.survivors) == ("killed", signal.SIGKILL, ())
    assert bench.processes_of(key) == []


def test_the_second_search_spares_the_cleanup_but_not_a_child_that_the_first_missed():
    script = "trap 'sh -c \"echo begun; read go; echo done\"; wait $!; echo $?; exit' TERM\n"
    script += "sleep 1000 & echo ready; wait"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["/bin/sh", "-c", script], **pipes) as shell:

        def searches():
            assert shell.stdout.readline() == "ready\n"
            wait_until(
                lambda: "sleep" in {it.name() for it in psutil.Process(shell.pid).children()}
            )
            yield [kill.look(shell.pid)]
            assert shell.stdout.readline() == "begun\n"
            yield kill.below([shell.pid])

        kill.KillSequence(searches().__next__, HANG_SECONDS)
        assert shell.communicate("\n", HANG_SECONDS)[0].split() == ["done", "143"]


async def test_a_second_kill_shortens_the_grace(bench):
    key = await bench.launch(FAMILY["a main process that ignores TERM"])
    await bench.logs.until_output(key, b"ready")
    await bench.runner.kill(key, grace_seconds=3600)
    await bench.runner.kill(key, grace_seconds=0)
    end = await bench.runner.wait(key)
    assert (end.outcome, end.signal) == ("killed", signal.SIGKILL)


async def test_a_script_is_ended_at_its_timeout_and_keeps_what_it_printed(bench):
    key, end = await bench.run_to_timeout(
        "trap '' TERM\necho before; setsid sleep 60 &",
        "while :; do sleep 1; done",
        kill_grace_seconds=0,
    )
    assert (end.outcome, end.signal, end.survivors) == ("timed_out", signal.SIGKILL, ())
    assert bench.logs.output(key) == b"before\n"
    assert bench.processes_of(key) == []


async def test_a_kill_does_not_touch_another_run(bench):
    victim = await bench.launch("echo ready; sleep 60")
    gate = bench.gate()
    neighbour = await bench.launch(f"echo ready; {gate}; exit 0")
    await bench.logs.until_output(victim, b"ready")
    await bench.logs.until_output(neighbour, b"ready")
    await bench.runner.kill(victim, grace_seconds=0)
    assert (await bench.runner.wait(victim)).outcome == "killed"
    gate.open()
    end = await bench.runner.wait(neighbour)
    assert (end.outcome, end.exit_code) == ("exited", 0)


async def test_killing_what_has_ended_changes_nothing(bench):
    key, end = await bench.run("exit 3")
    await bench.runner.kill(key, grace_seconds=0)
    assert await bench.runner.wait(key) == end


async def test_a_kill_works_when_the_script_stopped_its_own_shim(bench, monkeypatch):
    monkeypatch.setattr(ShimHandle, "keep_awake", lambda _: None)  # only the kill continues it
    request = bench.request("kill -STOP $PPID; sleep 60")
    key = request.key
    launching = asyncio.create_task(bench.runner.launch(request))
    meta = await eventually(lambda: read_json(directory(bench, key), "meta"))
    await eventually(lambda: kill.look(meta["pid"]).state == "T")
    await bench.runner.kill(key, grace_seconds=5)
    await launching
    assert (await bench.runner.wait(key)).outcome == "killed"
    assert bench.processes_of(key) == []


async def test_a_script_whose_shim_is_killed_is_ended_and_called_lost(bench):
    key = await bench.launch("echo ready; setsid sleep 60 & sleep 60", kill_grace_seconds=0)
    await bench.logs.until_output(key, b"ready")
    os.kill(shim_pid(bench, key), signal.SIGKILL)
    end = await bench.runner.wait(key)
    assert end.outcome == "runner_killed"
    assert "the run's supervisor process was killed" in end.detail
    assert end.started_at is not None
    assert bench.logs.output(key) == b"ready\n"
    assert bench.processes_of(key) == []


async def test_the_error_of_a_crashed_shim_is_logged(bench, caplog):
    key = await bench.launch("echo ready; sleep 60", kill_grace_seconds=0)
    await bench.logs.until_output(key, b"ready")
    shim = shim_pid(bench, key)
    errors = Path(f"/proc/{shim}/cwd", rundir.ERRORS_FILE)
    await asyncio.to_thread(errors.write_text, "Traceback\nMemoryError\n")
    os.kill(shim, signal.SIGKILL)
    end = await bench.runner.wait(key)
    assert "was killed or crashed (see the node's log)" in end.detail
    assert "MemoryError" in caplog.text


async def test_at_the_end_of_a_demo_nothing_is_left(bench):
    keys = [await bench.launch(FAMILY["a child that ignores TERM"]) for _ in range(3)]
    await bench.runner.stop()
    assert await end_runs(bench.runs, grace_seconds=0) == 3
    assert [bench.processes_of(key) for key in keys] == [[], [], []]
    assert await end_runs(bench.runs, grace_seconds=0) == 0


def test_a_process_is_recognised_by_pid_and_start_tick_together():
    child = subprocess.Popen(["sleep", "60"])
    try:
        process = kill.look(child.pid)
        assert kill.is_running(child.pid, process.started)
        assert not kill.is_running(child.pid, process.started + 1)
        kill.send(process._replace(started=process.started + 1), signal.SIGKILL)
        assert kill.is_running(child.pid, process.started), "a signal for another one hits nobody"
        kill.send(process, signal.SIGKILL)
        child.wait()
        kill.send(process, signal.SIGKILL)
        assert not kill.is_running(child.pid, process.started)
    finally:
        child.kill()
        child.wait()


def test_a_name_full_of_parentheses_and_spaces_does_not_confuse_the_process_table(tmp_path):
    program = tmp_path / "a) S 1 (b"
    program.symlink_to("/bin/sleep")
    child = subprocess.Popen([program, "60"])
    try:
        process = kill.look(child.pid)
        assert process.parent == os.getpid()
        assert process.state in "RSD"
    finally:
        child.kill()
        child.wait()


def test_without_lists_of_children_the_process_table_gives_the_same_result(monkeypatch):
    child = subprocess.Popen(["/bin/sh", "-c", "sleep 60 & wait"], start_new_session=True)
    try:
        wait_until(lambda: below(child.pid))
        listed = below(os.getpid())
        monkeypatch.setattr(os.path, "exists", lambda _: False)
        assert below(os.getpid()) == listed
    finally:
        os.killpg(child.pid, signal.SIGKILL)
        child.wait()


def test_the_search_spares_the_searcher_and_its_ancestors(monkeypatch):
    marks = frozenset()  # every process carries no mark at all
    found = {process.pid for process in kill.find_processes(marks)}
    assert os.getpid() not in found
    assert os.getppid() not in found
    assert 1 not in found


def test_without_access_to_the_process_table_the_script_is_ended_and_the_rest_is_not_reported_gone():
    def fail():
        raise OSError(errno.EMFILE, "Too many open files")
        yield

    script = subprocess.Popen(["/bin/sh", "-c", "sleep 60 & wait"], start_new_session=True)
    ending = kill.KillSequence(fail, 0, first=lambda: script.pid)
    ending.step()
    assert script.wait() == -signal.SIGKILL
    assert not ending.is_over
    ending.hasten(-kill.KILL_SECONDS)
    ending.step()
    assert ending.is_over
    assert ending.survivors == ()
    assert ending.unseen == "could not list the script's processes: Too many open files"


def test_without_lists_of_children_hidden_processes_are_not_said_to_be_gone(monkeypatch):
    monkeypatch.setattr(os.path, "exists", lambda _: False)
    assert kill.blind_spot() == ""
    monkeypatch.setattr(kill, "look", lambda _: None)
    ending = kill.KillSequence(lambda: iter(()), 0)
    ending.step()
    assert ending.is_over
    assert "hides other users' processes" in ending.unseen
