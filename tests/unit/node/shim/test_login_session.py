"""A PAM session that moves its process into other, real cgroups. tests/guest has `pam_systemd`."""

import os
from pathlib import Path

import pytest

from croncord.node.process import launcher
from croncord.node.shim.cgroup import CPU, MEMBERS, MEMORY, PROCESSES, Cgroup
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="`run_like` needs root")

ZYGOTE = """\
from croncord.node.shim import cron_session, login_session, zygote
from croncord.node.shim.cgroup import make_group, move_into

class MovingPam:
    def __init__(self, kind, user):
        for directory in {session!r}:
            make_group(directory)
        move_into({session!r})
    def call(self, *arguments):
        pass
    def variables(self):
        return {{}}
    def close(self):
        open({closed!r}, "w").write(open("/proc/self/cgroup").read())

def read_only(directories):
    raise OSError(30, "Read-only file system")

cron_session._Pam = MovingPam
if {is_read_only}:
    login_session.move_into = read_only
zygote.main()
"""
LIMITS = pytest.mark.parametrize("limits", [{}, {"processes": 5}], ids=["plain", "limited"])


@pytest.fixture
def watcher():
    """`run_like` always uses the Python shim."""


@pytest.fixture
def is_read_only():
    return False


@pytest.fixture
def session(group_home, tmp_path, monkeypatch, is_read_only):
    places = group_home.places("session.scope", [MEMORY, PROCESSES, CPU])
    directories = sorted({it for it in places.values() if it.endswith("session.scope")})
    values = {"session": directories, "closed": str(tmp_path / "closed")}
    script = ZYGOTE.format(is_read_only=is_read_only, **values)
    monkeypatch.setattr(launcher, "_ZYGOTE", script)
    return Cgroup({MEMBERS: places[MEMBERS]})


@LIMITS
async def test_run_returns_to_its_cgroups(session, grouped_bench, tmp_path, limits):
    key, end = await grouped_bench.run("cat /proc/self/cgroup", run_like="cron", **limits)
    cgroups = grouped_bench.logs.output(key).decode()
    assert f"/{key.run_id}.1\n" in cgroups
    assert "session.scope" not in cgroups
    assert (end.exit_code, end.detail) == (0, "")
    assert "session.scope" in (tmp_path / "closed").read_text()
    await eventually(lambda: not session.pids(), "the session to be empty")


@LIMITS
async def test_session_lasts_as_long_as_a_background_process(session, grouped_bench, limits):
    gate = grouped_bench.gate()
    script = f'env -i sh -c "{gate}" >/dev/null 2>&1 &'
    _, end = await grouped_bench.run(script, run_like="cron", **limits)
    (placeholder,) = session.pids()
    assert "still running" in end.detail
    assert str(placeholder) not in end.detail
    gate.open()
    await eventually(lambda: not session.pids(), "the session to be empty")


async def test_shim_inherits_the_orphans_of_the_script(session, grouped_bench):
    script = "(env -i setsid sleep 9999 & echo $!); sleep 9999"
    key = await grouped_bench.launch(script, run_like="cron")
    await grouped_bench.logs.until_output(key, b"\n")
    status = Path(f"/proc/{int(grouped_bench.logs.output(key))}/status")
    shim = grouped_bench.runner._attempts[key].supervision.shim.process()
    await eventually(lambda: f"\nPPid:\t{shim.pid}\n" in status.read_text(), "the shim to adopt it")
    await grouped_bench.runner.kill(key, grace_seconds=600)
    assert (await grouped_bench.runner.wait(key)).outcome == "killed"
    await eventually(lambda: not session.pids(), "the session to be empty")


@pytest.mark.parametrize("is_read_only", [True])
async def test_run_that_cannot_return_says_so(session, grouped_bench):
    _, end = await grouped_bench.run("true", run_like="cron")
    assert end.exit_code == 0, end.detail
    assert "could not leave the cgroup of its login session: Read-only" in end.detail
