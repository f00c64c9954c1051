"""Counts from the indexes of the run history equal those from its records."""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from types import SimpleNamespace

from croncord.logs.history import state_counts
from croncord.logs.history.run_history import RunHistoryStore
from tests.support.backend.many_jobs import ENDS, row

START = datetime(2027, 1, 4, tzinfo=UTC)
JOBS = [SimpleNamespace(id=f"{n:016x}", spec=SimpleNamespace(name=f"job-{n}")) for n in range(6)]


async def test_counts_include_written_and_unwritten_records(tmp_path, monkeypatch):
    monkeypatch.setattr(state_counts, "_KEYS_AT_ONCE", 7)
    chance, records = random.Random(1), {}
    edges = [START + timedelta(minutes=minutes) for minutes in range(30, 180, 30)]
    ledger = await RunHistoryStore.start(tmp_path / "ledger")
    for _ in range(3):
        await ledger.flush()
        times = [START + timedelta(minutes=chance.randrange(180)) for _ in range(300)]
        batch = [row(chance.choice(JOBS), at, *chance.choice(ENDS)) for at in times]
        ledger.put(batch)
        records |= {run.id: run for run in batch}
        for job_ids in (None, frozenset(job.id for job in JOBS[:2]), frozenset()):
            seen = [it for it in records.values() if job_ids is None or it.job_id in job_ids]
            assert await ledger.count_states(edges, job_ids) == [
                Counter(str(it.state) for it in seen if first <= it.nominal_time < end)
                for first, end in pairwise(edges)
            ]
    await ledger.stop()
