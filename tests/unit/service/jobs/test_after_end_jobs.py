"""`@after-end` and exit codes through the services."""

import pytest
from planned_office import planned_office
from sample_services import ADMIN

from croncord.errors import Conflict, Invalid
from croncord.operations.jobs import JobQuery

SCHEDULE = "@after-end 10m"


@pytest.fixture
async def office():
    async with planned_office() as office:
        yield office


async def test_active_job_has_its_parameters_and_no_warning(office):
    await office.job(
        "poll", schedule=SCHEDULE, parameters=[{"name": "MODE", "by_schedule": {SCHEDULE: "auto"}}]
    )
    await office.schedule()
    assert [run.environment for run in office.running()] == [{"MODE": "auto"}]
    assert (await office.services.jobs.checks.warnings(ADMIN, JobQuery(job="poll"))).warnings == []


async def test_other_schedules_are_refused(office):
    with pytest.raises(Invalid, match="@after-end"):
        await office.job(schedule=[SCHEDULE, "@daily"])


@pytest.mark.parametrize(
    "fields",
    [{"schedule": SCHEDULE}, {"exit_codes": {"warning": [24]}}, {"notify": {"on": ["warning"]}}],
)
async def test_refused_below_feature_level_4(office, fields):
    office.state.level = 3
    with pytest.raises(Conflict):
        await office.job(**fields)
    assert not office.state.jobs


@pytest.mark.parametrize(
    ("results", "loads"), [(("failed", "failed"), 0), (("succeeded", "failed"), 1)]
)
async def test_group_has_work_if_any_item_has(office, results, loads):
    await office.job(
        "poll", schedule=SCHEDULE, for_each={"items": ["eu", "us"]}, exit_codes={"nothing": [1]}
    )
    await office.job("load", after=[{"job": "poll"}])
    await office.schedule()
    for result in results:
        assert office.state.job_named("poll").next_due is None
        run = await office.end("poll", result)
    assert (office.state.job_named("poll").next_due - office.clock.now()).total_seconds() == 600
    assert len(await office.end_all()) == loads
    assert (await office.outcome(run.id))[0] == "succeeded"
