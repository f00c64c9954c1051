"""Numbers in JSON bodies keep their digits where they become text."""

from croncord.operations.runs import RunsQuery
from tests.support.backend.services import ADMIN

JSON = {"Content-Type": "application/json"}
JOB = b"""{"name": "build", "script": "true", "retries": {"backoff": 1.50, "delay_seconds": 60},
    "parameters": [{"name": "PYTHON", "kind": "choice", "choices": [3.9, 3.10], "default": 3.10},
        {"name": "VERSION"}, {"name": "RATE", "kind": "number"}, {"name": "STEP", "kind": "number"}]}"""
RUN = b'{"parameters": {"PYTHON": 3.10, "VERSION": 1.10, "RATE": 0.00001, "STEP": 1e-05}}'


async def test_jobs_runs_and_webhooks_get_numbers_as_typed(api, backend):
    job = await (await api.ask("POST", "/api/v1/jobs", data=JOB, headers=JSON)).json()
    assert job["parameters"][0]["choices"] == ["3.9", "3.10"]
    assert job["retries"]["backoff"] == 1.5
    made = await api.ask("POST", "/api/v1/jobs/build/addresses", json={"name": "ci"})
    webhook = "/api/" + (await made.json())["url"].partition("/api/")[2]
    for path in ("/api/v1/jobs/build/run", webhook):
        assert (await api.ask("POST", path, data=RUN, headers=JSON)).status == 202
    expected = {"PYTHON": "3.10", "VERSION": "1.10", "RATE": "0.00001", "STEP": "0.00001"}
    runs = (await backend.services.runs.list(ADMIN, RunsQuery())).items
    assert [run.environment for run in runs] == [expected, expected]


async def test_a_patch_with_a_retry_count_keeps_the_other_retry_settings(api):
    await api.ask("POST", "/api/v1/jobs", data=JOB, headers=JSON)
    job = await (await api.ask("PATCH", "/api/v1/jobs/build", json={"retries": 3})).json()
    assert (job["retries"]["count"], job["retries"]["delay_seconds"]) == (3, 60)


async def test_validation_warns_about_a_job_field_among_the_variables(api):
    job = {"name": "report", "script": "true", "environment": {"schedule": "0 2 * * *"}}
    report = await (await api.ask("POST", "/api/v1/jobs:validate", json=job)).json()
    assert any("`schedule` is inside [environment]" in it for it in report["warnings"])
