"""`@after-end` and exit codes through the services."""

import pytest

from croncord.errors import Invalid
from croncord.operations.jobs import JobQuery
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

SCHEDULE = "@after-end 10m"


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        yield backend


async def test_active_job_has_its_parameters_and_no_warning(backend):
    await backend.job(
        "poll", schedule=SCHEDULE, parameters=[{"name": "MODE", "by_schedule": {SCHEDULE: "auto"}}]
    )
    await backend.schedule()
    assert [run.environment for run in backend.running()] == [{"MODE": "auto"}]
    assert (await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="poll"))).warnings == []


async def test_other_schedules_are_refused(backend):
    with pytest.raises(Invalid, match="@after-end"):
        await backend.job(schedule=[SCHEDULE, "@daily"])


@pytest.mark.parametrize(
    ("results", "loads"), [(("failed", "failed"), 0), (("succeeded", "failed"), 1)]
)
async def test_group_has_work_if_any_item_has(backend, results, loads):
    await backend.job(
        "poll", schedule=SCHEDULE, for_each={"items": ["eu", "us"]}, exit_codes={"nothing": [1]}
    )
    await backend.job("load", after=[{"job": "poll"}])
    await backend.schedule()
    for result in results:
        assert backend.state.job_named("poll").next_due is None
        run = await backend.end("poll", result)
    assert (backend.state.job_named("poll").next_due - backend.clock.now()).total_seconds() == 600
    assert len(await backend.end_all()) == loads
    assert (await backend.outcome(run.id))[0] == "succeeded"
