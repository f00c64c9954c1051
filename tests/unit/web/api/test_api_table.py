"""Every endpoint of the API: it works, who may call it, with which method, and what it refuses.

The table of the code is the list of cases, so an endpoint without these answers cannot exist.
"""

import json
from datetime import datetime

import msgspec
import pytest
from jsonschema import Draft202012Validator

from croncord.client.typed import convert_leniently
from croncord.features.backfills.service import BackfillService
from croncord.features.calendars.operations import CalendarDefinition
from croncord.features.calendars.service import CalendarService
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.notifications.service import NotificationService
from croncord.features.saved_views.operations import ViewBody, ViewDefinition
from croncord.features.saved_views.service import SavedViewService
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.secrets.service import SecretService
from croncord.features.web import ENDPOINTS
from croncord.features.webhooks.service import Started, WebhookService
from croncord.protocol.ports import LogKey
from croncord.web.api.openapi import describe
from tests.support.backend.artifacts import leave
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN, OPERATOR, PASSWORD
from tests.support.backend.workers import introduce, join
from tests.support.state.adoption_records import ENTRY, REQUEST, set_adoption

pytestmark = pytest.mark.heavy

DOCUMENT = describe(ENDPOINTS)

JOB = {"name": "made", "script": "true\n"}
PAST = {"since": "2026-01-01T00:00:00Z", "until": "2026-01-03T00:00:00Z"}
ICALENDAR = """BEGIN:VCALENDAR
BEGIN:VEVENT
DTSTART;VALUE=DATE:20200704
RRULE:FREQ=YEARLY
END:VEVENT
END:VCALENDAR
"""
WORKS = {
    ("GET", "/api/v1/logs/search"): ({"params": {"q": "text"}}, 200),
    # what to send, and which status comes back; names of jobs, runs and nodes are filled in
    ("POST", "/api/v1/jobs"): ({"json": JOB}, 201),
    ("POST", "/api/v1/jobs:validate"): ({"json": JOB}, 200),
    ("POST", "/api/v1/jobs:check"): ({"json": {"save": [JOB]}}, 200),
    ("POST", "/api/v1/jobs:plan"): ({"json": {"jobs": [JOB]}}, 200),
    ("POST", "/api/v1/jobs:apply"): ({"json": {}}, 200),
    ("POST", "/api/v1/jobs:edit"): (
        {"json": {"jobs": [{"job": "backup"}], "changes": {"retries": 1}}},
        200,
    ),
    ("POST", "/api/v1/jobs:delete"): ({"json": {"jobs": ["backup"]}}, 200),
    ("POST", "/api/v1/deleted-jobs:restore"): ({"json": {"jobs": ["old"]}}, 200),
    ("POST", "/api/v1/deleted-jobs:purge"): ({"json": {"jobs": ["old"]}}, 204),
    ("POST", "/api/v1/jobs:try"): ({"json": JOB}, 202),
    ("POST", "/api/v1/jobs:import"): ({"json": {"text": "5 4 * * * true"}}, 200),
    ("PUT", "/api/v1/jobs/{job}"): ({"json": {"script": "true\n"}}, 200),
    ("PATCH", "/api/v1/jobs/{job}"): ({"json": {"tags": ["a"]}}, 200),
    ("PUT", "/api/v1/jobs/{job}/script"): ({"data": b"true\n"}, 200),
    ("POST", "/api/v1/runs/{run}/resolve"): ({"json": {"state": "failed"}}, 200),
    ("POST", "/api/v1/problems:acknowledge"): ({"json": {"job": "backup"}}, 200),
    ("POST", "/api/v1/problems:unacknowledge"): ({"json": {"job": "backup"}}, 200),
    ("POST", "/api/v1/failures:rerun"): ({"json": {"job": "backup"}}, 200),
    ("POST", "/api/v1/failures:acknowledge"): ({"json": {"job": "backup"}}, 200),
    ("POST", "/api/v1/failures:unacknowledge"): ({"json": {"job": "backup"}}, 200),
    ("GET", "/api/v1/schedule/preview"): ({"params": {"expr": "@daily"}}, 200),
    ("POST", "/api/v1/tokens"): ({"json": {"name": "a token"}}, 201),
    ("PATCH", "/api/v1/users/{name}"): ({"json": {"role": "viewer"}}, 200),
    ("PUT", "/api/v1/users/{name}/password"): (
        {"json": {"current_password": PASSWORD, "password": "another one"}},
        204,
    ),
    ("POST", "/api/v1/users"): ({"json": {"name": "zoe", "password": "long enough"}}, 201),
    ("POST", "/api/v1/cluster/transfer-leader"): ({}, 409),
    ("POST", "/api/v1/nodes/{name}/freeze"): ({"json": {"seconds": 5}}, 503),
    ("POST", "/api/v1/cluster/join-token"): ({"json": {"uses": 2}}, 201),
    ("PUT", "/api/v1/cluster/node-keys"): ({"json": {"required": True}}, 200),
    ("POST", "/api/v1/nodes/{name}/accept"): ({"json": {"labels": {"team": "b"}}}, 200),
    ("PUT", "/api/v1/nodes/{name}/reservation"): ({"json": {"only_for": ["team-a"]}}, 200),
    ("PUT", "/api/v1/cluster/retention"): ({"json": {"days": 400}}, 200),
    ("PUT", "/api/v1/cluster/label-limits"): ({"json": {"limits": {"disk=n1": 2}}}, 200),
    ("PUT", "/api/v1/nodes/{name}/log-level"): ({"json": {"level": "debug"}}, 200),
    ("POST", "/api/v1/jobs/{job}/addresses"): ({"json": {"name": "gitlab"}}, 201),
    ("POST", "/api/v1/jobs/{job}/backfill"): ({"json": PAST}, 202),
    ("POST", "/api/v1/jobs/{job}/backfill-preview"): ({"json": PAST}, 200),
    ("PUT", "/api/v1/secrets/{secret}"): ({"json": {"value": "long enough"}}, 200),
    ("PUT", "/api/v1/views/{listing}/{view}"): ({"json": {"query": "state=failed"}}, 200),
    ("PUT", "/api/v1/notifications/settings"): ({"json": {"on": ["lost"]}}, 200),
    ("PUT", "/api/v1/notifications/channels/{channel}"): (
        {"json": {"kind": "email", "to": ["ops@example.com"]}},
        200,
    ),
    ("PUT", "/api/v1/calendars/{calendar}"): ({"json": {"dates": ["12-25"]}}, 200),
    ("POST", "/api/v1/calendars/{calendar}/import"): ({"json": {"text": ICALENDAR}}, 200),
    ("PUT", "/api/v1/sources/{source}"): ({"json": {"repository": "file:///srv/shop"}}, 200),
    ("POST", "/api/v1/discovered:adopt"): ({"json": {"ids": [f"n1:{ENTRY.id}"]}}, 200),
    ("POST", "/api/v1/discovered:keep"): ({"json": {"jobs": ["backup"]}}, 200),
    ("POST", "/api/v1/discovered:update"): ({"json": {"jobs": ["backup"]}}, 200),
    ("POST", "/api/v1/discovered:pause"): ({"json": {"jobs": ["backup"]}}, 200),
    ("POST", "/api/v1/discovered:release"): ({"json": {"ids": [f"n1:{ENTRY.id}"]}}, 200),
}
CREATES = {
    ("PUT", "/api/v1/sources/{source}"),
    ("PUT", "/api/v1/jobs/{job}"),
    ("PUT", "/api/v1/calendars/{calendar}"),
    ("PUT", "/api/v1/views/{listing}/{view}"),
    ("PUT", "/api/v1/secrets/{secret}"),
    ("PUT", "/api/v1/notifications/channels/{channel}"),
    ("POST", "/api/v1/calendars/{calendar}/import"),
}
NO_BODY = {("GET", e.path) for e in ENDPOINTS} | {("DELETE", e.path) for e in ENDPOINTS}
STREAMS = {"/api/v1/events"}

by_name = pytest.mark.parametrize("endpoint", ENDPOINTS, ids=lambda e: f"{e.method} {e.path}")


async def add_job_owner(backend, endpoint, job):
    """Create the git source or the adoption that the endpoint is about."""
    if "{source}" in endpoint.path:
        await GitSource(backend).create()
    if "/discovered" in endpoint.path:
        await backend.do(set_adoption(backend.replica.state, job.id, backend.clock.now()))


async def address(api, endpoint, deleted_tags=()):
    """Make what the endpoint is about; returns its path with everything filled in."""
    job = await api.backend.job(schedule="@daily")
    await api.backend.add_user("zed")
    services = api.backend.services
    await services.get(SecretService).put(
        ADMIN, SecretDefinition(secret="DB_PASSWORD", body={"value": "long enough"})
    )
    await services.get(CalendarService).put(
        OPERATOR, CalendarDefinition(calendar="holidays", body={"dates": ["12-25"]})
    )
    for role in ("viewer", "operator", "admin"):
        caller = await services.access.authenticate_token(api.tokens[role], "")
        await services.get(SavedViewService).put(
            caller, ViewDefinition(listing="jobs", view="mine", body=ViewBody(query="state=failed"))
        )
    mail = {"kind": "email", "to": ["ops@example.com"]}
    await services.get(NotificationService).put_channel(
        ADMIN, ChannelDefinition(channel="ops", body=mail)
    )
    await api.backend.job("old", tags=list(deleted_tags))
    await services.jobs.delete(ADMIN, "old")
    await add_job_owner(api.backend, endpoint, job)
    backfill = ""
    if "{backfill}" in endpoint.path:
        since, until = (datetime.fromisoformat(PAST[name]) for name in ("since", "until"))
        backfill = (
            await services.get(BackfillService).start(OPERATOR, "backup", since=since, until=until)
        ).id
    token = await api.backend.services.users.create_token(
        (await api.backend.services.access.authenticate_token(api.tokens["admin"], "")),
        {"name": "old"},
    )
    admin = await services.access.authenticate_token(api.tokens["admin"], "")
    purpose = "report" if "/ping/" in endpoint.path else "start"
    fields = {"name": "ci", "purpose": purpose}
    made = await services.get(WebhookService).create(admin, "backup", fields, "")
    job_id, key = made.url.split("/")[-2:]
    started = Started("", "")
    if "/started/" in endpoint.path:
        webhook = await services.get(WebhookService).webhook(job_id, key, "")
        started = await services.get(WebhookService).start(
            webhook, "", environment={}, parameters={}, files={}, idempotency_key=""
        )
    if endpoint.path.endswith(("/approve", "/refuse")):
        await services.jobs.patch(ADMIN, "backup", {"approver": "operator"})
    if endpoint.path.endswith("/release"):
        await services.jobs.patch(ADMIN, "backup", {"wait_for": [{"file": "/srv/in/orders.csv"}]})
    run = (await api.backend.run()).id
    if endpoint.path.endswith(("/resolve", "/continue")):
        await api.backend.launch(run)
        await api.backend.lose(run)
    if "/files" in endpoint.path:
        await api.backend.launch(run)
        files = await leave(api.backend.logs, LogKey(run, 1), {"sub/report": b"1"})
        await api.backend.finish(run, files=files)
    name = "zed" if "/users/" in endpoint.path else "n2"
    token_id = token.id
    if "/join-tokens" in endpoint.path or endpoint.path.endswith("/accept"):
        name, token_id = "w1", await join(api.backend, "w1")
        await introduce(api.backend, "w1", team="b")
    return endpoint.path.format(
        job="backup",
        deleted_job="old",
        run=run,
        path="sub/report",
        flow=run,
        name=name,
        id=token_id,
        calendar="holidays",
        source="shop",
        secret="DB_PASSWORD",
        address=made.id,
        job_id=job_id,
        key=key,
        run_id=started.run_id,
        proof=started.proof,
        event="success",
        channel="ops",
        backfill=backfill,
        version="1",
        listing="jobs",
        view="mine",
        request=REQUEST,
    )


@by_name
async def test_it_works(api, endpoint):
    path = await address(api, endpoint)
    sent, status = WORKS.get((endpoint.method, endpoint.path), ({}, endpoint.status))
    answer = await api.ask(endpoint.method, path, role=endpoint.role and "admin", **sent)
    assert answer.status == status, await answer.text()
    assert answer.headers["Croncord-Node"] == "n1"
    assert answer.headers["Croncord-Leader"] == "n1"
    assert "Croncord-Stale" not in answer.headers
    if endpoint.path not in STREAMS:
        body = await answer.read()
        assert bool(body) == (status != 204) or endpoint.path.endswith("/log")
        check_published(endpoint, answer, body)
        if answer.content_type == "application/json":
            lenient = convert_leniently(
                json.loads(body), msgspec.inspect.type_info(endpoint.output)
            )
            assert lenient == msgspec.json.decode(body, type=endpoint.output)
    answer.close()


def check_published(endpoint, answer, body):
    """Raise for an answer that a program made from the OpenAPI document could not read."""
    answers = DOCUMENT["paths"][endpoint.path][endpoint.method.lower()]["responses"]
    content = answers.get(str(answer.status), answers["default"]).get("content", {})
    assert (answer.content_type in content) == (answer.status != 204), content
    if answer.content_type.endswith("json") and body:
        schema = content[answer.content_type]["schema"]
        whole = {**schema, "components": DOCUMENT["components"]}
        Draft202012Validator(whole).validate(json.loads(body))


@by_name
async def test_invalid_requests_are_refused_and_change_nothing(api, endpoint):
    path = await address(api, endpoint)
    before = api.backend.replica.state.digest()
    if endpoint.role is not None:
        await check_unauthenticated(api, endpoint, path)
        await check_lower_roles(api, endpoint, path)
    await check_wrong_methods(api, endpoint, path)
    if not endpoint.is_lenient:
        assert "lmit" in await api.wrong_fields(endpoint.method, path, params={"lmit": "1"})
    if endpoint.body not in (None, bytes):
        await check_invalid_bodies(api, endpoint, path)
    assert api.backend.replica.state.digest() == before


async def check_unauthenticated(api, endpoint, path):
    for headers in ({}, {"Authorization": "Bearer wrong"}, {"Cookie": "croncord_d0f631ca=wrong"}):
        status, body = await api.problem(endpoint.method, path, role=None, headers=headers)
        assert status == 401
        assert body["title"] == "Not signed in"
        assert body["hint"]


async def check_lower_roles(api, endpoint, path):
    smaller = {"viewer": (), "operator": ("viewer",), "admin": ("viewer", "operator")}
    sent, _ = WORKS.get((endpoint.method, endpoint.path), ({}, 0))
    for role in smaller[endpoint.role]:
        status, body = await api.problem(endpoint.method, path, role=role, **sent)
        assert status == 403
        assert f"requires the {endpoint.role} role" in body["detail"]


async def check_wrong_methods(api, endpoint, path):
    allowed = {e.method for e in ENDPOINTS if e.path == endpoint.path}
    allowed |= {"HEAD"} if "GET" in allowed else set()
    for method in {"GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"} - allowed:
        answer = await api.ask(method, path)
        assert answer.status == 405, method
        assert set(answer.headers["Allow"].split(", ")) == allowed
        assert answer.content_type == "application/problem+json"
        assert (await answer.json())["title"] == "Method not allowed"


async def check_invalid_bodies(api, endpoint, path):
    json = {"Content-Type": "application/json"}
    for data in (b"{", b"[]", b"7", b'"x"', b"\xff", b"[" * 100_000, b'{"a":1}x', b"nul"):
        status, _ = await api.problem(endpoint.method, path, data=data, headers=json)
        assert status == 400, data[:20]
    status, body = await api.problem(endpoint.method, path, data=b"a=1", headers={})
    assert status == 415
    assert "application/json" in body["hint"]
    fields = (
        await api.wrong_fields(endpoint.method, path, json={"nmae": 1})
        if (not endpoint.path.endswith(":validate"))
        else ["nmae"]
    )
    assert "nmae" in fields


@by_name
async def test_what_does_not_exist_is_not_found(api, endpoint):
    if "{" not in endpoint.path or (endpoint.method, endpoint.path) in CREATES:
        return
    names = dict.fromkeys(endpoint.path_parameters, "nope")
    path = endpoint.path.format_map(names | {"run": "0" * 24, "flow": "0" * 24, "listing": "jobs"})
    sent, _ = WORKS.get((endpoint.method, endpoint.path), ({}, 0))
    status, body = await api.problem(endpoint.method, path, **sent)
    assert status == 404
    expected = ("nope", "0" * 24, "no such", "unknown webhook or ping URL")
    assert any(text in body["detail"] for text in expected)
