"""A known idempotency key returns the first result for the same request, and 422 for another."""

import asyncio
from datetime import timedelta
from urllib.parse import urlsplit

import aiohttp
import pytest

from croncord.errors import Invalid
from croncord.node.vault import SecretVault
from croncord.operations.runs import RunView
from croncord.service.runs.request import RunRequest
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.usefixtures("fixed_date")

RUN = "/api/v1/jobs/deploy/run"
KEY = {"Idempotency-Key": "77-1"}
PARAMETERS = [
    {"name": "STAGE", "default": "dev"},
    {"name": "TOKEN", "kind": "secret"},
    {"name": "DRY", "kind": "boolean"},
    {"name": "REPORT", "kind": "file"},
    {"name": "NOTES", "kind": "file"},
]
FIRST = {
    "parameters": {"STAGE": "test", "TOKEN": "hunter2", "DRY": True},
    "environment": {"REGION": "us"},
    "node": "n2",
    "at": "2198-01-31T22:00",
}


@pytest.fixture
async def state(api):
    await api.backend.job("deploy", parameters=PARAMETERS, environment={"REGION": "eu"})
    return api.backend.replica.state


async def started(api, path=RUN, **options):
    answer = await api.ask("POST", path, headers=KEY, **options)
    assert answer.status == 202, await answer.text()
    run = await answer.json()
    return run.get("id") or run["run"]


async def assert_rejected(api, method, path, headers=KEY, **options):
    status, problem = await api.problem(method, path, headers=headers, **options)
    assert status == 422
    assert "was already used for a different request" in problem["detail"]
    assert problem["hint"].startswith("Use a new key")


async def test_any_difference_in_a_run_request_is_rejected(api, state):
    first = await started(api, json=FIRST)
    for change in (
        {"parameters": FIRST["parameters"] | {"STAGE": "prod"}},
        {"parameters": FIRST["parameters"] | {"TOKEN": "hunter3"}},
        {"parameters": {"TOKEN": "hunter2", "DRY": True}},
        {"parameters": {"STAGE": "test", "DRY": True}},
        {"environment": {"REGION": "asia"}},
        {"environment": {}},
        {"node": "n1"},
        {"node": ""},
        {"at": "2198-01-31T23:00"},
        {"at": ""},
        {"fire_dependents": False},
    ):
        await assert_rejected(api, "POST", RUN, json=FIRST | change)
    reordered = {"DRY": "true", "TOKEN": "hunter2", "STAGE": "test"}
    assert await started(api, json=FIRST | {"parameters": reordered}) == first
    assert list(state.open_runs) == [first]
    assert state.request_digests


async def test_a_retry_survives_an_edit_of_the_job(api, state):
    first = await started(api, json={"parameters": {"DRY": False}})
    edited = [{"name": "STAGE", "default": "prod"}, {"name": "NEW", "required": True}]
    await api.backend.services.jobs.patch(ADMIN, "deploy", {"parameters": edited})
    assert await started(api, json={"parameters": {"DRY": False}}) == first


async def test_a_retry_survives_its_start_time(api, state, monkeypatch):
    first = await started(api, json=FIRST)
    later = state.open_runs[first].nominal_time + timedelta(seconds=1)
    monkeypatch.setattr(api.backend.clock, "now", lambda: later)
    again = await api.backend.run("deploy", idempotency_key="77-1", **FIRST)
    assert again.id == first


def upload(**files):
    form = aiohttp.FormData()
    for name, content in files.items():
        form.add_field(name, content, filename="data.csv")
    return form


async def test_files_are_compared_by_content_and_not_by_encoding(api, state):
    first = await started(api, data=upload(REPORT=b"1", NOTES=b"2"))
    assert await started(api, data=upload(NOTES=b"2", REPORT=b"1")) == first
    for files in ({"REPORT": b"2", "NOTES": b"1"}, {"REPORT": b"1"}):
        await assert_rejected(api, "POST", RUN, data=upload(**files))
    assert list(state.open_runs) == [first]


async def test_a_webhook_does_not_report_the_test_deployment_for_production(api, state):
    made = await api.ask("POST", "/api/v1/jobs/deploy/addresses", json={"name": "ci"})
    path = urlsplit((await made.json())["url"]).path
    first = await started(api, path, role=None, data={"STAGE": "test"})
    await assert_rejected(api, "POST", path, role=None, data={"STAGE": "prod"})
    assert await started(api, path, role=None, data={"STAGE": "test"}) == first
    assert list(state.open_runs) == [first]


async def test_of_two_concurrent_requests_with_one_key_one_is_rejected(backend):
    await backend.job("deploy", parameters=[{"name": "STAGE", "pattern": "[a-z]+"}])
    results = await asyncio.gather(
        *(
            backend.run("deploy", parameters={"STAGE": stage}, idempotency_key="k")
            for stage in ("test", "prod")
        ),
        return_exceptions=True,
    )
    assert {type(result) for result in results} == {RunView, Invalid}
    assert len(backend.replica.state.open_runs) == 1


def test_digests_depend_on_the_cluster_secret_and_survive_its_rotation():
    request = RunRequest({}, {"TOKEN": "hunter2"}, "", "", fire_dependents=True)
    (stored,) = request.digests(SecretVault(b"old"), "k", {})
    assert stored not in request.digests(SecretVault(b"new"), "k", {})
    assert stored in request.digests(SecretVault(b"new", accepted=[b"old"]), "k", {})


@pytest.mark.parametrize(
    ("method", "path", "first", "other"),
    [
        ("POST", "jobs", {"name": "a", "script": "x"}, {"name": "b", "script": "x"}),
        ("PATCH", "jobs/backup", {"owner": "a", "tags": ["t"]}, {"owner": "b"}),
        ("PUT", "secrets/TOKEN", {"value": "first value"}, {"value": "other value"}),
        (
            "POST",
            "jobs/backup/backfill",
            {"since": "2026-01-01T00:00:00Z", "until": "2026-01-02T00:00:00Z"},
            {"since": "2026-01-01T00:00:00Z", "until": "2026-01-03T00:00:00Z"},
        ),
    ],
)
async def test_other_writes_compare_their_bodies(api, method, path, first, other):
    await api.backend.job(schedule="@daily")
    state, path = api.backend.replica.state, f"/api/v1/{path}"
    answer = await api.ask(method, path, headers=KEY, json=first)
    applied = state.digest()
    await assert_rejected(api, method, path, json=other)
    again = await api.ask(method, path, headers=KEY, json=dict(reversed(first.items())))
    assert answer.status < 300
    assert again.status < 300
    assert state.digest() == applied


async def test_raw_bodies_and_preconditions_are_compared(api):
    await api.backend.job()
    path = "/api/v1/jobs/backup/script"
    assert (await api.ask("PUT", path, headers=KEY, data=b"one\n")).status == 200
    await assert_rejected(api, "PUT", path, data=b"two\n")
    await assert_rejected(api, "PUT", path, headers=KEY | {"If-Match": '"2"'}, data=b"one\n")


async def test_a_repeated_bulk_edit_saves_the_jobs_that_the_first_request_did_not(backend, api):
    body = {"jobs": [{"job": "a"}, {"job": "b"}], "changes": {"owner": "ops"}}
    for name in "ab":
        await backend.services.jobs.create(ADMIN, {"name": name, "script": "true"})
        assert (await api.ask("POST", "/api/v1/jobs:edit", json=body, headers=KEY)).status == 200
        assert backend.replica.state.job_named(name).spec.owner == "ops"
