"""Job plans over HTTP: the scope `plan`, limits and Markdown."""

import json

import pytest

from croncord.features.web import ENDPOINTS
from croncord.operations.job_plans import JOBS_MAX, PLAN_JOBS
from tests.support.web.access_table import answer
from tests.unit.web.api.test_api_table import WORKS, address

pytestmark = pytest.mark.heavy

JOB = {"name": "report", "script": "true\n"}
NOT_GET = [it for it in ENDPOINTS if it.role and it.method != "GET"]


@pytest.mark.parametrize("operation", NOT_GET, ids=lambda it: it.route)
async def test_admin_with_plan_scope_changes_nothing(api, operation):
    fields = {"name": "review", "role": "admin", "scopes": ["plan"]}
    created = await api.ask("POST", "/api/v1/tokens", json=fields)
    api.tokens["plan"] = (await created.json())["token"]
    path = await address(api, operation)
    sent, status = WORKS.get((operation.method, operation.path), ({}, operation.status))
    before = api.backend.replica.state.digest()
    response = await api.ask(operation.method, path, role="plan", **sent)
    is_allowed = operation is PLAN_JOBS or answer("operator, scope read", operation.route) == "done"
    is_allowed &= "/views/" not in operation.path
    assert response.status == (status if is_allowed else 403)
    assert api.backend.replica.state.digest() == before


async def test_body_over_4_mib_is_applied(api):
    jobs = [{"name": f"job-{n}", "script": "#" * 500_000} for n in range(12)]
    data, headers = json.dumps({"jobs": jobs}).encode(), {"Content-Type": "application/json"}
    response = await api.ask("POST", "/api/v1/jobs:apply", data=data, headers=headers)
    assert response.status == 200
    assert len(api.backend.replica.state.jobs) == 12


@pytest.mark.parametrize(
    "body",
    [
        {"jobs": [{}] * (JOBS_MAX + 1)},
        {"jobs": ["report"]},
        {"versions": dict.fromkeys(range(2 * JOBS_MAX + 1), 1)},
        {"locations": [{"file": "a.toml"}]},
    ],
)
async def test_malformed_list_is_refused(api, body):
    assert await api.wrong_fields("POST", PLAN_JOBS.path, json=body) == [*body]


async def test_plan_as_markdown(api):
    headers = {"Accept": "text/markdown"}
    response = await api.ask("POST", PLAN_JOBS.path, json={"jobs": [JOB]}, headers=headers)
    assert response.content_type == "text/markdown"
    assert "\n+true\n" in await response.text()


async def test_token_can_be_requested_with_all_scopes(api):
    scopes = ["read", "plan", "run", "approve", "edit", "admin"]
    fields = {"name": "all", "role": "admin", "scopes": scopes}
    response = await api.ask("POST", "/api/v1/tokens", json=fields)
    assert (await response.json())["scopes"] == ["run", "approve", "edit", "admin"]
