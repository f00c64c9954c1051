"""Processes that are born in a control group: real ones, where this machine has version 2."""

import os
import threading
from pathlib import Path

import pytest

from croncord.node.shim.cgroup import MEMBERS, make_group
from croncord.node.shim.cgroup_fork import fork_into


def in_a_process_of_its_own(deed) -> str:
    """Forking is for processes with a single thread, which a test runner may not be."""
    read, write = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            os.write(write, str(deed()).encode())
        finally:
            os._exit(0)
    os.close(write)
    with os.fdopen(read) as said:
        told = said.read()
    os.waitpid(pid, 0)
    return told


def groups_of(pid: int) -> str:
    return Path(f"/proc/{pid}/cgroup").read_text()


@pytest.fixture
def group(group_home) -> str:
    place = group_home.places("born.1", [])[MEMBERS]
    make_group(place)
    if not (Path(place) / "cgroup.controllers").exists():
        pytest.skip("control groups of version 2 are not mounted here")
    return place


def test_a_child_is_in_the_group_from_its_first_moment_and_a_whole_interpreter(group):
    def deed():
        pid = fork_into(group)
        if pid:
            return os.waitpid(pid, 0)[1]
        inner = Path("/proc/self/cgroup").read_text().rpartition("::")[2].strip()
        worker = threading.Thread(target=os.getpid)
        worker.start()
        worker.join()
        is_whole = int(Path("/proc/self/stat").read_text().split()[0]) == os.getpid()
        os._exit(7 if group.endswith(inner) and is_whole else 1)

    assert os.waitstatus_to_exitcode(int(in_a_process_of_its_own(deed))) == 7


def test_what_is_no_such_group_is_refused_and_nothing_is_forked(tmp_path):
    def deed():
        try:
            fork_into(str(tmp_path))
        except OSError:
            try:
                os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return "refused, no child"
        return "forked"

    assert in_a_process_of_its_own(deed) == "refused, no child"


@pytest.mark.parametrize(("limits", "is_inside"), [({}, True), ({"memory_bytes": 1 << 30}, False)])
async def test_a_shim_is_outside_when_the_kernel_may_end_the_group(
    grouped_bench, group, limits, is_inside
):
    key = await grouped_bench.launch("sleep 600", **limits)
    shim = grouped_bench.runner._attempts[key].supervision.shim.meta["pid"]
    assert (key.run_id in groups_of(shim)) is is_inside
    await grouped_bench.runner.kill(key, grace_seconds=0)
    assert (await grouped_bench.runner.wait(key)).survivors == ()
