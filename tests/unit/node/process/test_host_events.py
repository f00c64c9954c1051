"""Background processes, shutdowns and OOM kills, with real scripts and both shims."""

# ruff: noqa: ASYNC240

import os
import signal
import sys
from pathlib import Path

import pytest

from croncord.node.shim import rundir
from croncord.node.shim.kill import look
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

MIB = 1 << 20
ALLOCATE = f"{sys.executable} -c \"import time; x = b'x' * (200 << 20); time.sleep(600)\""


def has_exited(pid):
    return (process := look(pid)) is None or not process.is_alive


async def start_again(bench):
    bench.runner = bench.fresh_runner()
    await bench.runner.start()


@pytest.mark.full
async def test_background_process_writes_after_its_run_and_daemon_have_ended(bench, tmp_path):
    gate, done = bench.gate(), tmp_path / "done"
    late = "head -c 3000000 /dev/zero && head -c 3000000 /dev/zero >&2"
    key, end = await bench.run(f"({gate}; {late} && touch {done}) & echo early")
    shim = rundir.read_json(f"{bench.runs}/{key.run_id}.1", rundir.META)["pid"]
    await bench.runner.forget(key)
    await bench.runner.stop()
    await eventually(lambda: has_exited(shim))

    gate.open()

    await eventually(lambda: not bench.processes_of(key))
    assert done.exists()
    assert (end.exit_code, bench.logs.output(key)) == (0, b"early\n")
    assert "later output is discarded" in end.detail


@pytest.mark.parametrize(("has_rebooted", "outcome"), [(True, "node_stopped"), (False, "exited")])
async def test_sigterm_for_all_processes_counts_if_a_reboot_follows(bench, has_rebooted, outcome):
    key = await bench.launch("trap 'exit 0' TERM; echo ready; while :; do sleep 0.01; done")
    await bench.logs.until_output(key, b"ready")
    await bench.runner.stop()
    directory = f"{bench.runs}/{key.run_id}.1"
    meta, main = (rundir.read_json(directory, it) for it in (rundir.META, rundir.MAIN))
    for process in (meta, main):
        os.kill(process["pid"], signal.SIGTERM)
    await eventually(lambda: has_exited(meta["pid"]))
    if has_rebooted:
        rundir.write_json(directory, rundir.META, meta | {"boot": "earlier"})

    await start_again(bench)

    end = await bench.runner.wait(key)
    assert (end.outcome, "the host shut down" in end.detail) == (outcome, has_rebooted)


@pytest.mark.full
async def test_shim_records_a_sigterm_before_its_script_ends(bench):
    key = await bench.launch("sleep 600")
    directory = f"{bench.runs}/{key.run_id}.1"
    os.kill(rundir.read_json(directory, rundir.META)["pid"], signal.SIGTERM)
    await eventually(lambda: rundir.read_json(directory, rundir.SIGTERM))
    assert rundir.read_json(directory, rundir.SIGTERM) == {"sigterm_from": os.getpid()}


async def test_script_is_a_likelier_oom_victim_than_its_shim(bench):
    own = int(Path("/proc/self/oom_score_adj").read_text())
    gate = bench.gate()
    key = await bench.launch(f"{gate}; cat /proc/$$/oom_score_adj /proc/$PPID/oom_score_adj")
    gate.open()
    await bench.runner.wait(key)
    assert list(map(int, bench.logs.output(key).split())) == [min(own + 900, 1000), own]


@pytest.fixture
def memory_home(group_home):
    place = group_home.places("any", ["memory"]).get("memory")
    if place is None:
        pytest.skip(f"no memory controller here: {group_home.lacking}")
    return Path(place).parent


@pytest.mark.full
async def test_process_that_leaves_its_cgroup_keeps_its_memory_limit(grouped_bench, memory_home):
    session = memory_home / "session"
    session.mkdir(parents=True)
    script = f"echo $$ >{session}/cgroup.procs && {ALLOCATE}"
    _, end = await grouped_bench.run(script, memory_bytes=64 * MIB)
    assert end.outcome == "limit_memory"
    assert "the script used" in end.detail


@pytest.mark.full
async def test_run_says_that_its_node_ran_out_of_memory(grouped_bench, memory_home):
    memory_home.mkdir(exist_ok=True)
    for name in ("max", "limit_in_bytes", "swap.max", "memsw.limit_in_bytes"):
        if (file := memory_home / f"memory.{name}").exists():
            file.write_text(str(64 * MIB))
    _, end = await grouped_bench.run(f"{ALLOCATE}; exit 0", memory_bytes=1024 * MIB)
    assert (end.outcome, end.error) == ("limit_memory", "the node ran out of memory")
