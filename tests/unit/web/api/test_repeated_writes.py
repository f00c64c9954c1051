"""A write that is repeated with its idempotency key returns its first response."""

from urllib.parse import urlsplit

import pytest

from croncord.features.web import ENDPOINTS
from croncord.service.jobs.test_runs import TRIALS_AT_ONCE
from croncord.state.jobs import DeleteJob
from croncord.state.state import refuse
from tests.support.backend.services import PASSWORD
from tests.unit.web.api.test_api_table import WORKS, address

pytestmark = pytest.mark.heavy

KEY = {"Idempotency-Key": "k1"}
JOB = "/api/v1/jobs/backup"
WRITES = [it for it in ENDPOINTS if it.method != "GET" and it.role]
NEW_CREDENTIAL = {"tokens", "tokens/{id}/rotate", "setup-link", "signin-link", "cluster/join-token"}
"""These ignore the key, because they never return the same credential twice."""
CURRENT_REPORT = {"jobs:edit", "jobs:import", "sources/{source}/sync"}
CURRENT_REPORT |= {"discovered:adopt", "discovered:release"}
CURRENT_REPORT |= {"discovered:keep", "discovered:update", "discovered:pause"}
"""These compare the request with the current state."""


async def send(api, method, path, headers=KEY, **options):
    response = await api.ask(method, path, headers=headers, **options)
    return response.status, await response.json() if "json" in response.content_type else None


@pytest.mark.parametrize("endpoint", WRITES, ids=lambda it: f"{it.method} {it.path}")
async def test_every_write_can_be_repeated(api, endpoint, monkeypatch):
    path = await address(api, endpoint)
    now = api.backend.clock.now()
    monkeypatch.setattr(api.backend.clock, "now", lambda: now)  # responses contain ages
    options, status = WORKS.get((endpoint.method, endpoint.path), ({}, endpoint.status))
    first = await send(api, endpoint.method, path, **options)
    digest = api.backend.replica.state.digest()
    second = await send(api, endpoint.method, path, **options)
    assert (first[0], second[0]) == (status, status), second
    name = endpoint.path.removeprefix("/api/v1/")
    assert (api.backend.replica.state.digest() != digest) == (name in NEW_CREDENTIAL)
    if name not in NEW_CREDENTIAL | CURRENT_REPORT:
        assert second == first


@pytest.mark.parametrize(
    ("method", "conditions", "body"),
    [
        ("PATCH", {}, {"name": "renamed"}),
        ("PUT", {"If-Match": '"1"'}, {"name": "renamed", "script": "true"}),
        ("PATCH", {"If-None-Match": '"2"'}, {"owner": "ops"}),
        ("DELETE", {"If-Match": "*"}, None),
    ],
)
async def test_change_that_invalidates_its_own_url_or_precondition(api, method, conditions, body):
    await api.backend.job()
    first = await send(api, method, JOB, KEY | conditions, json=body)
    assert first[0] < 300
    assert await send(api, method, JOB, KEY | conditions, json=body) == first


async def test_repeated_deletion_spares_a_new_job_with_that_name(api):
    for _ in range(2):
        await api.backend.job()
        assert await send(api, "DELETE", JOB) == (204, None)
    assert api.backend.replica.state.job_named("backup")


async def test_deletion_that_waited_for_the_scheduler_can_be_repeated(api, monkeypatch):
    def refuse_once(_command, _state):
        monkeypatch.undo()
        return refuse("behind", "due runs are still being scheduled")

    await api.backend.job()
    monkeypatch.setattr(DeleteJob, "apply", refuse_once)
    assert [await send(api, "DELETE", JOB) for _ in range(2)] == [(204, None)] * 2


async def test_conditional_pause_can_be_repeated_after_an_edit(api):
    await api.backend.job()
    for owner in "ab":
        assert (await send(api, "POST", f"{JOB}/pause", KEY | {"If-Match": '"1"'}))[0] == 200
        await send(api, "PATCH", JOB, {}, json={"owner": owner})


async def test_rejected_deletion_stays_rejected(api):
    await api.backend.job()
    for _ in range(2):
        assert (await send(api, "DELETE", JOB, KEY | {"If-Match": '"7"'}))[0] == 412


async def test_key_of_another_caller_returns_nothing(api):
    await api.backend.job()
    await send(api, "DELETE", JOB)
    assert (await send(api, "DELETE", JOB, role="operator"))[0] == 404


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("DELETE", JOB, None, 403),
        ("PATCH", JOB, {"name": "renamed"}, 404),
        ("POST", f"{JOB}/addresses", {"name": "ci"}, 404),
    ],
)
async def test_repetition_needs_the_permission_again(api, method, path, body, status):
    await api.backend.job(tags=["a"])
    await api.backend.add_user("zed", "operator")
    statuses = []
    for tag in "aab":
        grants = [{"role": "operator", "tags": [tag], "run_as": ["*"]}]
        await send(api, "PATCH", "/api/v1/users/zed", {}, json={"grants": grants})
        caller, cookie = await api.backend.services.access.sign_in("zed", PASSWORD, "127.0.0.1")
        session = {"Cookie": f"croncord_{api.cookie_suffix}={cookie}", "X-CSRF-Token": caller.csrf}
        statuses.append((await send(api, method, path, KEY | session, role=None, json=body))[0])
    assert statuses[0] == statuses[1] < 300
    assert statuses[2] == status


@pytest.mark.full
async def test_known_key_does_not_confirm_a_different_password(api):
    await api.backend.add_user("zed")
    for password, status in (("first password", 204), ("other password", 422)):
        body = {"current_password": PASSWORD, "password": password}
        assert (await send(api, "PUT", "/api/v1/users/zed/password", json=body))[0] == status


async def test_repeated_webhook_creation_returns_a_working_url(api):
    await api.backend.job()
    for _ in range(2):
        _, webhook = await send(api, "POST", f"{JOB}/addresses", json={"name": "ci"})
    assert (await api.ask("POST", urlsplit(webhook["url"]).path, role=None)).status == 202


async def test_test_run_that_reached_the_limit_can_be_repeated(api):
    for number in (*range(TRIALS_AT_ONCE), 0):
        key = {"Idempotency-Key": str(number)}
        assert (await send(api, "POST", "/api/v1/jobs:try", key, json={"script": "x"}))[0] == 202
    assert len(api.backend.replica.state.open_runs) == TRIALS_AT_ONCE
