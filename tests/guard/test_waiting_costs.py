"""Waiting runs add no work to other runs, counted in function calls."""

import cProfile
import pstats
from datetime import timedelta
from unittest.mock import AsyncMock

import pytest

from croncord.features.backfills.service import BackfillService
from croncord.features.waiting.history import ResultSearch
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

pytestmark = pytest.mark.guard


async def calls_per_run(monkeypatch, waiting: int) -> list[int]:
    """Count the calls for an unrelated run, and for failed runs of the awaited job and its upstream."""
    async with planner_backend() as backend:
        backend.state.check = lambda: None
        await backend.job("extract")
        await backend.job("load", after=["extract"])
        await backend.job("other")
        for number in range(waiting // 20 + 1):
            await backend.job(f"feed-{number}")
            for name in (f"feed-{number}", "load"):
                await backend.job(f"{number}-after-{name}", wait_for=[{"job": name}])
                await backend.run(f"{number}-after-{name}")
        await backend.job("report", schedule="* * * * *", wait_for=[{"job": "load"}])
        period = {"since": NOON - timedelta(minutes=waiting), "until": NOON}
        await backend.services.get(BackfillService).start(ADMIN, "report", **period)
        await backend.schedule()
        # The search is a periodic task of the leader, and no part of a command.
        monkeypatch.setattr(ResultSearch, "run_once", AsyncMock())
        counts = []
        for name in ("other", "other", "load", "extract"):
            with cProfile.Profile() as profile:
                await backend.start(name)
                await backend.end(name, "failed")
            stats = pstats.Stats(profile).stats
            counts.append(sum(it[1] for (path, _, _), it in stats.items() if _is_product(path)))
        monkeypatch.undo()
        assert sum(run.is_waiting for run in backend.runs("report")) == waiting
        return counts[1:]


def _is_product(path: str) -> bool:
    return any(f"croncord/{it}/" in path for it in ("state", "scheduler", "domain", "features"))


async def test_a_thousand_waiting_runs_do_not_slow_other_runs(monkeypatch):
    counts = [await calls_per_run(monkeypatch, waiting) for waiting in (5, 1000)]
    for few, many in zip(*counts, strict=True):
        assert 0 < many < 1.1 * few
