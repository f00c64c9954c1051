"""Waiting runs add no work to other runs, counted in function calls."""

import cProfile
import pstats
from datetime import timedelta

import pytest
from builders import NOON
from planned_office import planned_office
from sample_services import ADMIN

from croncord.features.backfills.service import BackfillService

pytestmark = pytest.mark.guard


async def calls_per_run(waiting: int) -> list[int]:
    """Count the calls for an unrelated run, and for a failed run of the awaited job."""
    async with planned_office() as office:
        office.state.check = lambda: None
        await office.job("load")
        await office.job("other")
        await office.job("report", schedule="* * * * *", wait_for=[{"job": "load"}])
        period = {"since": NOON - timedelta(minutes=waiting), "until": NOON}
        await office.services.get(BackfillService).start(ADMIN, "report", **period)
        await office.schedule()
        counts = []
        for name in ("other", "other", "load"):
            with cProfile.Profile() as profile:
                await office.start(name)
                await office.end(name, "failed")
            stats = pstats.Stats(profile).stats
            counts.append(sum(it[1] for (path, _, _), it in stats.items() if _is_product(path)))
        assert sum(run.is_waiting for run in office.runs("report")) == waiting
        return counts[1:]


def _is_product(path: str) -> bool:
    return any(f"croncord/{it}/" in path for it in ("state", "scheduler", "domain", "features"))


async def test_a_thousand_waiting_runs_do_not_slow_other_runs():
    for few, many in zip(await calls_per_run(5), await calls_per_run(1000), strict=True):
        assert 0 < many < 1.1 * few
