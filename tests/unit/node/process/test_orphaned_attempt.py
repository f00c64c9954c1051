"""The finish time of an attempt that a reboot has left without a result."""

import os

import pytest

from croncord.clock.identity import OWN_IDENTITY
from croncord.node.process.orphaned_attempt import conclude
from croncord.node.shim import rundir
from croncord.protocol.ports import LogKey


@pytest.mark.parametrize(
    ("marker", "content", "is_shutdown"),
    [
        (rundir.SIGTERM, {"sigterm_from": 1}, True),
        (rundir.STOPPED, {"detail": "the host shut down"}, True),
        (rundir.SIGTERM, {"sigterm_from": 4711}, False),
    ],
)
async def test_a_run_ends_at_the_shutdown_and_not_at_the_boot(
    tmp_path, marker, content, is_shutdown
):
    rundir.write_json(str(tmp_path), rundir.MAIN, {"started_ms": 1_000_000})
    rundir.write_json(str(tmp_path), marker, content)
    os.utime(tmp_path / marker, (2000, 2000))
    result = await conclude(
        tmp_path, LogKey(run_id="run", attempt=1), {"boot": "earlier"}, None, OWN_IDENTITY
    )
    assert (result["finished_ms"] == 2_000_000) == is_shutdown
