"""The records of a restored snapshot reach the run history, and are written only if they differ."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from croncord.daemon.history_writer import HistoryWriter
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.logs.history.run_history import RunHistoryStore
from croncord.state.state import ClusterState


def record(minute, state=RunState.SUCCEEDED):
    at = datetime(2026, 5, 20, tzinfo=UTC) + timedelta(minutes=minute)
    job = {"job_id": "j1", "job": "j1", "job_version": 1, "script_sha256": ""}
    times = {"nominal_time": at, "due_at": at, "decided_at": at}
    return Run(id=run_id("j1", at), trigger=Trigger.SCHEDULE, state=state, **job, **times)


class FakeReplica:
    def subscribe(self, listener):
        self.apply = lambda *runs: listener(1, None, SimpleNamespace(rows=runs))

    def on_restored(self, listener):
        self._restored = listener

    def restore(self, *runs):
        self.state = ClusterState()
        self.state.recent["j1"] = runs
        self._restored()


@pytest.fixture
async def parts(tmp_path):
    run_history, replica = await RunHistoryStore.start(tmp_path), FakeReplica()
    yield run_history, replica, HistoryWriter(run_history, replica)
    await run_history.stop()


async def test_only_missing_and_changed_records_are_written(parts):
    run_history, replica, writer = parts
    same, changed, missing = record(0), record(1), record(2)
    replica.apply(same, replace(changed, state=RunState.LOST))
    await writer.flush()
    written, put = [], run_history.put
    run_history.put = lambda runs: written.extend(runs) or put(runs)
    replica.restore(same, changed, missing)
    await writer.flush()
    assert written == [changed, missing]
    assert await run_history.rows_from("", "~") == [same, changed, missing]
    assert run_history.lacks_rows.is_set()


async def test_the_latest_version_wins_whether_a_command_or_a_snapshot_brought_it(parts):
    run_history, replica, writer = parts
    replica.restore(record(0, RunState.LOST), record(1, RunState.LOST))
    replica.apply(record(0), record(2, RunState.LOST))
    replica.restore(record(2))
    await writer.flush()
    assert await run_history.rows_from("", "~") == [record(0), record(1, RunState.LOST), record(2)]
