"""A Python that was built for old systems can't give a spawned process a session of its own."""

import asyncio
import os

import pytest

from croncord.node.process import launch_spec
from croncord.node.process.job_home import JobHome
from croncord.node.shim.launch import launch
from tests.support.system.unix_users import ANY_USER


@pytest.fixture
def own_umask():
    """Keep this process's: a shim goes on with one of its own."""
    umask = os.umask(0o077)
    os.umask(umask)
    yield
    os.umask(umask)


async def test_its_scripts_are_started_by_a_fork(bench, tmp_path, monkeypatch, own_umask):
    def refuse(*_arguments, **_options):
        raise NotImplementedError("posix_spawn: setsid unavailable on this platform")

    launch_spec.write(
        written := launch_spec.draw_up(
            tmp_path, bench.request("echo hi; exit 3"), 0, JobHome(tmp_path), ANY_USER
        )
    )
    monkeypatch.setattr(os, "posix_spawn", refuse)
    started = launch(written.order)
    _, status = await asyncio.to_thread(os.waitpid, started.pid, 0)
    assert os.waitstatus_to_exitcode(status) == 3
    assert os.read(started.stdout, 100) == b"hi\n"
    os.close(started.stdout)
    os.close(started.stderr)
