"""Rows of a time that never was, in the ledger of a node."""

from types import SimpleNamespace

import pytest

from croncord.logs.history.future_records import RetractedRecords
from croncord.logs.history.run_history import RunHistoryStore
from croncord.protocol.ports import RunFilter
from tests.support.builders import Cluster, at
from tests.support.manual_clock import ManualClock

AHEAD = 12 * 3600


@pytest.mark.heavy
async def test_of_a_time_that_never_was_only_what_ran_stays(tmp_path):
    cluster = Cluster()
    cluster.add_job(schedule="* * * * *")
    cluster.run_until(at(60))
    cluster.finish(cluster.claim_all()[0])
    cluster.now = at(90 + AHEAD)
    cluster.decide()
    (early,) = cluster.claim_all()
    cluster.finish(early)
    cluster.run_until(at(130 + AHEAD))
    cluster.set_back(at(130))
    run_history = await RunHistoryStore.start(tmp_path / "ledger")
    run_history.put(cluster.rows)
    await run_history.flush()
    clock = ManualClock(cluster.now)
    await RetractedRecords(run_history, clock, SimpleNamespace(state=cluster.state)).apply()
    kept = run_history.page(RunFilter(), limit=5000)
    await run_history.stop()
    assert len(cluster.rows) > AHEAD / 60
    told = [(f"{row.nominal_time:%d %H:%M:%S}", str(row.state), row.reason) for row in kept]
    assert told == [
        ("25 00:00:00", "succeeded", None),
        ("24 12:02:10", "skipped", "clock_set_back"),
        ("24 12:02:00", "missed", "late"),
        ("24 12:01:00", "succeeded", None),
    ]
