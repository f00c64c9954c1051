"""Export from the browser."""

import tomllib

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.jobfiles.export import write_jobs
from tests.support.backend.services import PASSWORD
from tests.support.web.page_client import open_pages


@pytest.fixture
async def page_client(backend):
    await backend.job("a", tags=["prod"], schedule="30 2 * * *", environment={"A": "1"})
    await backend.job("b", tags=["prod"], schedule="30 2 * * *", timezone="Europe/Berlin")
    await backend.job('ü "c"', tags=["team"], after=[{"job": "a"}], script="echo ü\n")
    async with open_pages(backend) as page_client:
        await page_client.sign_in("viewer")
        yield page_client


async def test_export_equals_the_file_that_the_cli_writes(page_client):
    jobs = (await (await page_client.get("/api/v1/jobs?scripts=true")).json())["items"]
    for fields, expected in (
        ({"all": "1"}, jobs),
        ({"all": "1", "filter.q": "tag:prod"}, jobs[:2]),
        ({"job": jobs[2]["id"], "filter.q": "tag:team"}, jobs[2:]),
    ):
        response = await page_client.post("/jobs/bulk/export", fields)
        assert await response.text() == write_jobs(expected, as_json=False)


async def test_export_omits_hidden_jobs(page_client, backend):
    await backend.add_user("tina", "viewer", grants=(Grant(tags=("team",)),))
    await page_client.post("/login", name="tina", password=PASSWORD)
    assert (await page_client.get("/jobs/a/export")).status == 404
    response = await page_client.get('/jobs/ü "c"/export')
    assert response.content_disposition.filename == 'ü "c".toml'
    assert tomllib.loads(await response.text())["jobs"] == [
        {"name": 'ü "c"', "schedule": "@manual", "tags": ["team"], "script": "echo ü\n"}
    ]
