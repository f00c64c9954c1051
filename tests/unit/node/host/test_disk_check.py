"""What a node tells of its own disk."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from croncord.errors import StoreError
from croncord.node.host.disk_check import ROLLBACK_WARNING_SECONDS, DiskCheck
from tests.support.manual_clock import ManualClock


@pytest.mark.parametrize(
    ("refusal", "failure", "told"),
    [
        ("", None, []),
        ("no room for entries", None, [("bad", "cannot write the Raft journal to disk")]),
        (
            "",
            StoreError("no room", hint="Make some."),
            [("bad", "cannot write the run history to disk")],
        ),
        (
            "no room for entries",
            StoreError("no room", hint="Make some."),
            [("bad", "cannot write the Raft journal and the run history to disk")],
        ),
    ],
)
def test_an_unwritable_disk_is_reported_until_it_accepts_writes_again(refusal, failure, told):
    status = SimpleNamespace(refusal=refusal, rolled_back=False)
    check = DiskCheck(
        replica=SimpleNamespace(status=lambda: status),
        clock=ManualClock(datetime(2026, 3, 1, tzinfo=UTC)),
        stores={"run history": lambda: failure},
    )
    assert [(found.verdict, found.message) for found in check.look()] == told


async def test_a_rolled_back_disk_is_reported_for_a_while_after_it_caught_up():
    clock = ManualClock(datetime(2026, 3, 1, tzinfo=UTC))
    status = SimpleNamespace(refusal="", rolled_back=True, is_settled=False)
    check = DiskCheck(replica=SimpleNamespace(status=lambda: status), clock=clock, stores={})
    (found,) = check.look()
    assert "does not vote until it has caught up" in found.message
    status.is_settled = True
    await clock.advance(5)
    (found,) = check.look()
    assert "the node has resynced" in found.message
    await clock.advance(ROLLBACK_WARNING_SECONDS)
    assert check.look() == ()


def test_output_that_is_dropped_for_want_of_room_is_reported():
    status = SimpleNamespace(refusal="", rolled_back=False)
    check = DiskCheck(
        replica=SimpleNamespace(status=lambda: status),
        clock=ManualClock(datetime(2026, 3, 1, tzinfo=UTC)),
        stores={},
        no_room=lambda: "run logs use 11 MiB of disk space, and the limit is 10 MiB",
    )
    (found,) = check.look()
    assert (found.verdict, found.message) == (
        "warning",
        "run logs are being dropped: run logs use 11 MiB of disk space, and the limit is 10 MiB",
    )
