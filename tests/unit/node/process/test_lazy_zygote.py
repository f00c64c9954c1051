"""The Python zygote starts when it is needed, and every zygote runs its daemon's release."""

import asyncio
import errno
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from msgspec.structs import replace

import croncord
from croncord.domain.model import Container, Limits, Parameter, Target
from croncord.node.agent.inputs import Inputs
from croncord.node.agent.starter import launch_request
from croncord.node.executors import container
from croncord.node.process import forker, launcher
from croncord.node.process.shim_code import copy_code, python_forker
from croncord.node.shim.rundir import StartRefused
from croncord.state.cluster.python_shims import PythonShimTargets, needs_python_shim
from tests.support.builders import Cluster, node
from tests.support.prerequisites import needs_compiled_shim
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.heavy

only_compiled = pytest.mark.parametrize(
    "watcher", [pytest.param("compiled", marks=needs_compiled_shim)]
)

SHIMS_ANSWER = "cannot use the run directory"
UPGRADED_DAEMON = """
import asyncio, os, pathlib, signal, sys
from croncord.node.process.launcher import Launcher
from croncord.node.shim.rundir import StartRefused

async def main(installed):
    it = Launcher()
    await it.start()
    (installed / "node/shim/supervisor.py").write_text("raise SystemExit('another release')")
    for _ in range(2):
        try:
            await it.ask("/no/such/run")()
        except StartRefused as error:
            print(error)
        os.kill(it._python.pid, signal.SIGKILL)
    await it.stop()

asyncio.run(main(pathlib.Path(sys.argv[1])))
"""


def python_zygotes() -> list[psutil.Process]:
    return [it for it in psutil.Process().children() if launcher._ZYGOTE in "".join(it.cmdline())]


@only_compiled
async def test_python_zygote_starts_once_for_the_first_runs_that_need_it(bench):
    assert (await bench.run("exit 3"))[1].exit_code == 3
    assert python_zygotes() == []
    runs = await asyncio.gather(*(bench.run("exit $A", secrets={"A": "4"}) for _ in range(5)))
    assert [end.exit_code for _, end in runs] == [4] * 5
    assert len(python_zygotes()) == 1


@only_compiled
async def test_expected_zygote_starts_with_the_runner_and_not_after_its_stop(bench):
    await bench.runner.stop()
    bench.runner.expect_python_shims()
    assert python_zygotes() == []
    bench.runner = bench.fresh_runner()
    bench.runner.expect_python_shims()
    await bench.runner.start()
    assert len(python_zygotes()) == 1


@only_compiled
async def test_zygote_that_cannot_start_fails_only_the_current_run(bench, monkeypatch):
    def refuse(*_arguments, **_options):
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    with monkeypatch.context() as patch:
        patch.setattr(forker.subprocess, "Popen", refuse)
        bench.runner.expect_python_shims()
        _, end = await bench.run("true", nice=1)
    assert end.outcome == "start_failed"
    assert "cannot start the process that starts scripts" in end.detail
    assert (await bench.run("exit 3", nice=1))[1].exit_code == 3


def test_first_and_restarted_python_zygote_ignore_an_upgrade(tmp_path):
    installed = tmp_path / "croncord"
    ignored = shutil.ignore_patterns("__pycache__", "web", "features", "service")
    shutil.copytree(Path(croncord.__file__).parent, installed, ignore=ignored)
    command = [sys.executable, "-c", UPGRADED_DAEMON, installed]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_SECONDS, check=False
    )
    assert "another release" not in done.stderr
    assert done.stdout.count(SHIMS_ANSWER) == 2, done.stderr


async def test_container_zygote_needs_only_the_copy_of_the_code(tmp_path):
    with copy_code(tmp_path, container._shim_modules()) as code:
        zygote = python_forker(code, container._ZYGOTE)
        try:
            with pytest.raises(StartRefused, match=SHIMS_ANSWER):
                await zygote.answer(zygote.ask(str(tmp_path / "missing"), ""))
        finally:
            await zygote.stop()


@only_compiled
async def test_compiled_zygote_of_another_release_is_not_started(bench, tmp_path, monkeypatch):
    program, witness = tmp_path / "zygote", tmp_path / "witness"
    shutil.copy(launcher.PROGRAM, program)
    monkeypatch.setattr(launcher, "PROGRAM", program)
    await bench.runner.stop()
    bench.runner = bench.fresh_runner()
    await bench.runner.start()
    program.unlink()
    program.write_text(f"#!/bin/sh\n: > {witness}\n")
    program.chmod(0o755)
    os.kill(bench.runner.zygote_pid, signal.SIGKILL)
    assert (await bench.run("exit 3"))[1].exit_code == 3
    assert not witness.exists()


@only_compiled
@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"timeout_seconds": 60, "umask": "077"},
        {"nice": 1},
        {"ionice": "idle"},
        {"fail_on_text": ("error",)},
        {"warn_on_text": ("error",)},
        {"limits": Limits(open_files=100)},
        {"limits": Limits(processes=100)},
        {"limits": Limits(memory_bytes=2**30)},
    ],
    ids=str,
)
async def test_prediction_agrees_with_the_launcher(bench, fields):
    cluster = Cluster("n1")
    job = cluster.add_job(**fields)
    await bench.runner.launch(
        request := launch_request(cluster.state.level, cluster.trigger(job), job, "n1", Inputs())
    )
    await bench.runner.wait(request.key)
    assert needs_python_shim(job.spec) == bool(python_zygotes())


@pytest.mark.parametrize(
    "fields",
    [
        {"secrets": ("TOKEN",)},
        {"parameters": (Parameter(name="TOKEN", kind="secret"),)},
        {"run_like": "cron"},
    ],
    ids=str,
)
def test_zygote_is_expected_on_the_targets_of_jobs_that_need_it(fields):
    cluster, targets = Cluster("n1", "n2"), PythonShimTargets()
    state, job = cluster.state, cluster.add_job("plain")
    state.nodes["db"] = node("db", labels={"role": "db"})

    def expected_after(**more):
        state.jobs["other"] = with_fields(job, **fields, **more)
        has_grown = targets.update(state)
        return has_grown, {it for it in state.nodes if targets.include(state, it)}

    assert expected_after(container=Container(image="alpine")) == (False, set())
    assert expected_after(target=Target(nodes=("n2",))) == (True, {"n2"})
    assert expected_after(target=Target(labels={"role": "db"})) == (True, {"n2", "db"})
    assert expected_after() == (True, {"n1", "n2", "db"})
    assert expected_after() == (False, {"n1", "n2", "db"})
    after_restart = PythonShimTargets()
    assert after_restart.update(state)
    assert after_restart.include(state, "n1")


def with_fields(job, **fields):
    return replace(job, spec=replace(job.spec, **fields))
