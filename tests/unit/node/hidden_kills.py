"""Run by `test_hidden_processes` as nobody, where `/proc` hides the processes of other users."""

import os

from croncord.node.shim import kill
from tests.support.waiting import eventually


def test_other_users_are_hidden_here():
    assert os.geteuid() != 0
    assert kill.look(1) is None


async def test_a_child_that_became_another_user_is_named_as_surviving(bench):
    become_root = os.environ["BECOME_ROOT"]
    key = await bench.launch(f"{become_root} --reuid 0 --clear-groups sleep 30 & echo $!; wait")
    await bench.logs.until_output(key, b"\n")
    child = int(bench.logs.output(key))
    await eventually(lambda: not _may_signal(child), "the child to become root")
    await bench.runner.kill(key, grace_seconds=0)
    end = await bench.runner.wait(key)
    assert (end.outcome, end.survivors) == ("killed", (child,))


def _may_signal(pid):
    try:
        os.kill(pid, 0)
    except PermissionError:
        return False
    return True


async def test_a_child_that_cannot_be_traced_is_still_ended(bench):
    key = await bench.launch(
        "#!/usr/bin/env python3\n"
        "import ctypes, time\n"
        "ctypes.CDLL(None).prctl(4, 0, 0, 0, 0)\n"
        "print('ready', flush=True)\n"
        "time.sleep(60)\n"
    )
    await bench.logs.until_output(key, b"ready")
    await bench.runner.kill(key, grace_seconds=0)
    end = await bench.runner.wait(key)
    assert (end.outcome, end.survivors) == ("killed", ())
