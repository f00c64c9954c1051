"""Both shims store the reference log, and a script finishes whatever happens to its output."""

import os
import random
import re
import resource
import signal

import psutil
import pytest

from croncord.node.process import launcher
from croncord.node.shim import rundir
from tests.plugins.selection import sweep
from tests.support import printed_output as printed
from tests.support.log_samples import text_of
from tests.support.prerequisites import needs_compiled_shim
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy


def shim_of(bench):
    (meta,) = bench.runs.rglob(rundir.META)
    return psutil.Process(rundir.read_json(str(meta.parent), rundir.META)["pid"])


@pytest.mark.parametrize("seed", sweep(range(30), in_gate=3))
async def test_each_shim_stores_the_reference_log(bench, tmp_path, seed):
    rng = random.Random(seed)
    data = printed.varied(rng, rng.choice([3000, 400_000])).raw
    limit = max(1024, [len(data) // 5, len(data), len(data) - 1][seed % 3])
    (tmp_path / "data").write_bytes(data)
    script = (
        f"dd if={tmp_path}/data bs={rng.choice([97, 4096, 1 << 20])} status=none >&{seed % 2 + 1}"
    )
    key, end = await bench.run(script, log_bytes=limit)
    assert (end.outcome, end.exit_code) == ("exited", 0)
    assert text_of(bench.logs.frames(key)) == printed.stored_text(data, limit)


@pytest.mark.parametrize("limit", [4096, 1500])
async def test_lines_of_two_streams_stay_whole_at_half_of_the_limit(bench, limit):
    script = 'for i in $(seq 170); do echo "out $i end"; echo "err $i end" >&2; done'
    key, _ = await bench.run(script, log_bytes=limit)
    lines = text_of(bench.logs.frames(key)).decode().splitlines()
    others = [it for it in lines if not re.fullmatch(r"(out|err) \d+ end", it)]
    assert [it.partition(" ")[2] for it in others] == (
        ["bytes of output are left out here]"] if limit == 1500 else []
    )


async def test_the_other_stream_does_not_get_into_the_last_line_of_a_full_pipe(bench, tmp_path):
    gate, full = bench.gate(), tmp_path / "full"
    script = f"echo ready; {gate}; seq -f %015g 4096; echo error >&2; touch {full}"
    key = await bench.launch(script)
    await bench.logs.until_output(key, b"ready")
    shim = shim_of(bench)
    shim.suspend()
    gate.open()
    await eventually(full.exists, "the script to fill its pipe")
    shim.resume()
    await bench.runner.wait(key)
    assert b"error" in text_of(bench.logs.frames(key)).splitlines()


async def test_a_line_that_a_gap_cuts_is_neither_the_error_nor_a_metric(bench):
    long = "$(printf %0900d 0)"
    key, end = await bench.run(f"echo ::metric rows=1{long}{long}; exit 1", log_bytes=1024)
    assert end.messages.metrics == {}
    assert end.excerpt == text_of(bench.logs.frames(key)).decode().rstrip()
    assert len(end.excerpt.splitlines()) == 3


async def test_the_end_that_a_killed_shim_held_back_is_a_marked_gap(bench):
    key = await bench.launch(f"seq 200; {bench.gate()}", log_bytes=1024)
    await eventually(lambda: key in bench.logs.held and bench.logs.system(key), "the preview")
    os.kill(shim_of(bench).pid, signal.SIGKILL)
    end = await bench.runner.wait(key)
    marker = "[output is missing here: the run's supervisor process ended before it had stored"
    assert text_of(bench.logs.frames(key)).decode().splitlines()[-1].startswith(marker)
    assert marker in end.excerpt


async def test_a_shim_that_runs_out_of_memory_while_masking_lets_the_script_finish(bench, tmp_path):
    gate, done = bench.gate(), tmp_path / "done"
    # Each escape sequence costs the mask several objects.
    (tmp_path / "data").write_bytes((b"ab\x1b[m" * 20_000 + printed.PASSWORD.encode()) * 20)
    script = f"echo ready; {gate}; cat {tmp_path}/data; touch {done}"
    options = {"secrets": {"S": printed.PASSWORD}, "fail_on_text": ("Fatal",)}
    key = await bench.launch(script, **options)
    await bench.logs.until_output(key, b"ready")
    shim = shim_of(bench)
    shim.rlimit(resource.RLIMIT_AS, (shim.memory_info().vms + 300_000, resource.RLIM_INFINITY))
    gate.open()
    end = await bench.runner.wait(key)
    assert (end.outcome, end.exit_code, done.exists()) == ("exited", 0, True)
    assert (end.fault.reason, "MemoryError" in end.fault.error) == ("log_not_searched", True)
    text = text_of(bench.logs.frames(key))
    assert b"[output is missing here: capturing the log failed" in text.splitlines()[-1]
    assert printed.PASSWORD.encode() not in text


@pytest.fixture
def removable_python(tmp_path, monkeypatch):
    link = tmp_path / "python"
    link.symlink_to(launcher.BASE_PYTHON)
    monkeypatch.setattr(launcher, "BASE_PYTHON", str(link))
    return link


@needs_compiled_shim
@pytest.mark.parametrize("watcher", ["compiled"])
async def test_a_long_log_does_not_block_its_script_after_python_was_removed(
    removable_python, bench
):
    gate = bench.gate()
    key = await bench.launch(f"echo ready; {gate}; seq 100000", log_bytes=1024)
    await bench.logs.until_output(key, b"ready")
    removable_python.unlink()
    gate.open()
    end = await bench.runner.wait(key)
    assert (end.outcome, end.exit_code) == ("exited", 0)
    last = text_of(bench.logs.frames(key)).splitlines()[-1]
    assert last.startswith(b"[output is missing here: the node could not start Python")
