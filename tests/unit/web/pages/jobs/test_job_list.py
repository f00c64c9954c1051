"""The job list's time zones, and export from the browser."""

import re
import tomllib

import pytest
from page_visitor import visiting
from sample_services import PASSWORD

from croncord.domain.auth.credentials import Grant
from croncord.jobfiles.export import write_jobs


@pytest.fixture
async def visitor(office):
    await office.job("a", tags=["prod"], schedule="30 2 * * *", environment={"A": "1"})
    await office.job("b", tags=["prod"], schedule="30 2 * * *", timezone="Europe/Berlin")
    await office.job('ü "c"', tags=["team"], after=[{"job": "a"}], script="echo ü\n")
    async with visiting(office) as visitor:
        await visitor.sign_in("viewer")
        yield visitor


@pytest.mark.parametrize(("own", "named"), [("Europe/Berlin", "UTC"), ("UTC", "Europe/Berlin")])
async def test_list_names_each_time_zone_that_is_not_the_viewers(visitor, own, named):
    response = await visitor.get("/jobs", cookies={"croncord_zone": own})
    assert re.findall('<span class="sub nowrap">(.*?)<', await response.text()) == [named]


async def test_export_equals_the_file_that_the_cli_writes(visitor):
    jobs = (await (await visitor.get("/api/v1/jobs?scripts=true")).json())["items"]
    for fields, expected in (
        ({"all": "1"}, jobs),
        ({"all": "1", "filter.q": "tag:prod"}, jobs[:2]),
        ({"job": jobs[2]["id"], "filter.q": "tag:team"}, jobs[2:]),
    ):
        response = await visitor.post("/jobs/bulk/export", fields)
        assert await response.text() == write_jobs(expected, as_json=False)


async def test_export_omits_hidden_jobs(visitor, office):
    await office.add_user("tina", "viewer", grants=(Grant(tags=("team",)),))
    await visitor.post("/login", name="tina", password=PASSWORD)
    assert (await visitor.get("/jobs/a/export")).status == 404
    response = await visitor.get('/jobs/ü "c"/export')
    assert response.content_disposition.filename == 'ü "c".toml'
    assert tomllib.loads(await response.text())["jobs"] == [
        {"name": 'ü "c"', "schedule": "@manual", "tags": ["team"], "script": "echo ü\n"}
    ]
