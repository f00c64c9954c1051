"""Limits for each caller: webhook and ping rates, pending approvals, body sizes and error sizes."""

import asyncio
import io
import logging
from urllib.parse import urlsplit

import msgspec
import pytest
from aiohttp import FormData

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.notifications.text import headline
from croncord.errors import Conflict, Invalid
from croncord.features.notifications.operations import ChannelDefinition, NotificationQuery
from croncord.operations.runs import RunRef
from croncord.service.runs.approvals import ApprovalService
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from croncord.state.runs import starting
from tests.support.backend.services import (
    ADMIN,
    ADMIN_TOKEN,
    OPERATOR,
    VIEWER,
    Backend,
    fast_directory,
)
from tests.support.builders import NOON
from tests.support.manual_clock import ManualClock
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

MIB = 2**20
MULTIPART = "multipart/form-data; boundary=x"
BEARER = {"Authorization": f"Bearer {ADMIN_TOKEN}"}
FILE = [{"name": "REPORT", "kind": "file"}]
CHAT = {"kind": "webhook", "url": "https://chat.example.com/hook", "make_default": True}


@pytest.fixture
async def backend(request):
    policy = getattr(request, "param", None) or SecurityPolicy(
        webhook_rate_limit=3, ping_rate_limit=6, notify_allowed_hosts=("*.example.com",)
    )
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOON), policy=policy)
        await backend.add_user("ada", "admin")
        await backend.job("deploy")
        yield backend
        await backend.close()


@pytest.fixture
async def client(backend):
    async with open_pages(backend) as page_client:
        yield page_client.client


async def create_url(backend, name="ci", job="deploy", **fields):
    made = await backend.webhooks.create(ADMIN, job, {"name": name, **fields}, "")
    return urlsplit(made.url).path, made.secret


async def statuses(client, path, count, **options):
    return [(await client.post(path, **options)).status for _ in range(count)]


async def status_without_body(client, path, size, content_type=MULTIPART, headers=None):
    """Declare a body and never send it: only a server that does not read it can respond."""
    fields = {"Host": f"{client.host}:{client.port}", "Content-Type": content_type}
    fields |= {"Content-Length": size, **(headers or {})}
    lines = [f"POST {path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items())]
    reader, writer = await asyncio.open_connection(client.host, client.port)
    writer.write("\r\n".join([*lines, "", ""]).encode())
    status_line = await reader.readline()
    writer.close()
    await writer.wait_closed()
    return int(status_line.split()[1])


@pytest.mark.parametrize(("purpose", "limit", "accepted"), [("start", 3, 202), ("report", 6, 200)])
async def test_each_url_has_its_own_rate_limit(backend, client, purpose, limit, accepted):
    path, _ = await create_url(backend, purpose=purpose)
    other, _ = await create_url(backend, "other", purpose=purpose)
    assert await statuses(client, path, limit + 1) == [*[accepted] * limit, 429]
    response = await client.post(path)
    assert f"{limit} requests per minute" in (await response.json())["detail"]
    assert await statuses(client, other, 1) == [accepted]
    await backend.clock.advance(int(response.headers["Retry-After"]))
    assert await statuses(client, path, 2) == [accepted, 429]


@pytest.mark.parametrize(
    "backend", [SecurityPolicy(), SecurityPolicy(ping_rate_limit=0)], indirect=True
)
async def test_parallel_pings_from_one_address_are_all_accepted(backend, client):
    path, _ = await create_url(backend, purpose="report")
    responses = await asyncio.gather(*(client.post(path) for _ in range(80)))
    assert {response.status for response in responses} == {200}


async def test_rejected_requests_are_reported_once_an_hour(backend, client):
    await backend.notification_service.put_channel(
        ADMIN, ChannelDefinition(channel="chat", body=CHAT)
    )
    path, _ = await create_url(backend)
    await statuses(client, path, 6)
    await backend.clock.advance(120)
    assert (await statuses(client, path, 4))[-1] == 429
    (delivery,) = backend.replica.state.deliveries.values()
    assert headline(delivery.notice) == "deploy missed a webhook run (rate limit)"
    assert '"ci" exceeded 3 requests per minute' in delivery.notice.detail
    page = await client.get("/jobs/deploy/addresses", headers=BEARER)
    assert "Rate limit exceeded" in await page.text()
    await backend.clock.advance(3600)
    await statuses(client, path, 4)
    assert len(backend.replica.state.deliveries) == 2


async def test_ignored_and_unauthenticated_deliveries_do_not_count(backend, client):
    path, secret = await create_url(backend, sender="gitlab")
    push = {"object_kind": "push", "ref": "refs/heads/main", "after": "5e" * 20}
    signed = {"X-Gitlab-Token": secret}
    assert await statuses(client, path, 4, json=push) == [403] * 4
    assert (
        await statuses(client, path, 4, json={"object_kind": "note"}, headers=signed) == [200] * 4
    )
    assert await statuses(client, path, 4, json=push, headers=signed) == [202, 202, 202, 429]


async def test_pending_approvals_are_limited_for_each_requester(backend, monkeypatch):
    monkeypatch.setattr(starting, "APPROVALS_MAX", 2)
    await backend.job("guarded", approver="admin", target={"every_node": True})
    jobs = backend.services.jobs
    first = await jobs.run(OPERATOR, "guarded")
    await jobs.run(OPERATOR, "guarded")
    with pytest.raises(Conflict, match=r"user:bob already has .* waiting for approval"):
        await jobs.run(OPERATOR, "guarded")
    await jobs.run(ADMIN, "guarded")
    await backend.services.get(ApprovalService).approve(ADMIN, RunRef(run=first.id))
    await jobs.run(OPERATOR, "guarded")


async def test_pending_approvals_are_also_limited_for_downstream_steps(backend, monkeypatch):
    monkeypatch.setattr(starting, "APPROVALS_MAX", 2)
    job = await backend.job("guarded", approver="admin", after=[{"job": "deploy"}])
    for _ in range(3):
        await backend.ran("deploy")
    state = backend.replica.state
    assert len(state.runs_of_job(job.id)) == 2
    assert [str(run.reason) for run in state.recent[job.id]] == ["queue_full"]


async def test_oversized_bodies_are_refused_before_they_are_read(backend, client):
    await backend.job("load", parameters=FILE)
    load, _ = await create_url(backend, job="load")
    deploy, _ = await create_url(backend)
    gitlab, _ = await create_url(backend, "gitlab", sender="gitlab")
    viewer = {"Authorization": f"Bearer {await backend.add_token('viewer')}"}
    run = await backend.ran("deploy")
    for path, mebibytes, content_type, headers, expected in (
        ("/api/v1/jobs/load/run", 300, MULTIPART, BEARER, 413),
        ("/jobs/load/run", 300, MULTIPART, BEARER, 413),
        (load, 300, MULTIPART, None, 413),
        (load, 300, "application/octet-stream", None, 413),
        ("/api/v1/jobs/deploy/run", 100, MULTIPART, BEARER, 413),
        ("/jobs/deploy/run", 100, MULTIPART, BEARER, 413),
        (f"/api/v1/runs/{run}/continue", 100, MULTIPART, BEARER, 413),
        (deploy, 100, MULTIPART, None, 413),
        ("/jobs/load/run", 100, MULTIPART, viewer, 403),
        ("/jobs/unknown/run", 100, MULTIPART, BEARER, 404),
        ("/api/v1/jobs/load/run", 100, MULTIPART, None, 401),
        ("/jobs/load/run", 300, MULTIPART, None, 303),
        ("/calendars", 50, MULTIPART, None, 303),
        ("/calendars", 50, "application/x-www-form-urlencoded", None, 303),
        ("/login", 50, MULTIPART, None, 413),
        ("/login", 50, "application/x-www-form-urlencoded", None, 413),
        (gitlab, 20, "application/json", None, 403),
    ):
        status = await status_without_body(client, path, mebibytes * MIB, content_type, headers)
        assert status == expected, (path, mebibytes, content_type)


@pytest.mark.parametrize(("job", "expected"), [("load", 202), ("deploy", 413)])
@pytest.mark.parametrize("chunked", [None, True])
async def test_only_a_job_with_a_file_parameter_takes_a_large_file(
    backend, client, job, expected, chunked
):
    await backend.job("load", parameters=FILE)
    form = FormData()
    form.add_field("REPORT", io.BytesIO(bytes(5 * MIB)), filename="report.bin")
    path = f"/api/v1/jobs/{job}/run"
    response = await client.post(path, data=form, headers=BEARER, chunked=chunked)
    assert response.status == expected


@pytest.mark.parametrize(
    "body",
    [
        {"parameters": {f"P{number}": "" for number in range(20_000)}},
        {"environment": {"CRONCORD_" + "X" * 500_000: ""}},
        {"X" * 500_000: 1},
    ],
    ids=["many names", "long variable", "long field"],
)
async def test_error_responses_are_bounded(client, body):
    response = await client.post("/api/v1/jobs/deploy/run", json=body, headers=BEARER)
    assert response.status == 422
    assert len(await response.read()) < 20_000


async def test_daemon_log_has_no_key_of_a_mistyped_url(backend, client, caplog):
    path, _ = await create_url(backend)
    job_id, key = path.split("/")[-2:]
    with caplog.at_level(logging.DEBUG, logger="croncord"):
        for mistyped in (
            *(f"/api/v1//start/{job_id}/{key}", f"/api/v2/start/{job_id}/{key}"),
            *(f"/api/v1/strat/{job_id}/{key}", f"/cron{path}", f"/start/{job_id}/{key}"),
            *(f"/api/v1/start/{key}", f"/api/v1/start/{key}/{job_id}", f"/api/v1/ping/{key}/0"),
            *(f"/api/v1/jobs/{key}/run", f"/api/v1/started/{job_id}/{key}/x"),
        ):
            await client.post(mistyped, allow_redirects=False)
            await client.get(mistyped, allow_redirects=False)
    assert key not in caplog.text
    assert f"/api/v1/strat/{job_id}/…" in caplog.text


async def test_only_admins_see_what_a_channel_responded(backend):
    notifications = backend.notification_service
    await notifications.put_channel(ADMIN, ChannelDefinition(channel="chat", body=CHAT))
    await backend.ran("deploy", state="failed")
    (delivery,) = backend.replica.state.deliveries
    for fields in ({"error": "500 internal-1"}, {"answer": "internal-2", "refused": "internal-3"}):
        result = DeliveryResult(delivery_id=delivery, at=NOON, reached=True, **fields)
        term = backend.replica.state.term
        await backend.do(RecordDeliveries(at=NOON, term=term, results=(result,)))
    assert (
        msgspec.json.encode(await notifications.list_deliveries(ADMIN, NotificationQuery())).count(
            b"internal-"
        )
        == 3
    )
    for caller in (OPERATOR, VIEWER):
        page = await notifications.list_deliveries(caller, NotificationQuery())
        assert b"internal-" not in msgspec.json.encode(page)
        assert [bool(it.error) for it in page.items[0].attempts] == [True, False]


@pytest.mark.parametrize(
    "fields",
    [
        {"kind": "webhook", "url": "https://example.com.other.test/hook"},
        {"kind": "webhook", "url": "https://chat.example.com@other.test/hook"},
        {"kind": "slack", "url": "https://notexample.com/hook"},
        {"kind": "pagerduty", "key": "routing-key"},
    ],
)
async def test_channel_with_a_host_that_is_not_allowed_cannot_be_saved(backend, fields):
    with pytest.raises(Invalid, match=r"url: the host .* is not allowed"):
        await backend.notification_service.put_channel(
            ADMIN, ChannelDefinition(channel="chat", body=fields)
        )


async def test_smtp_server_and_heartbeat_need_an_allowed_host(backend):
    fields = {
        "smtp": {"host": "mail.other.test", "sender": "cron@example.com"},
        "heartbeat": {"url": "https://other.test/ping"},
    }
    with pytest.raises(Invalid) as refusal:
        await backend.notification_service.put_settings(ADMIN, fields)
    assert [it.field for it in refusal.value.errors] == ["smtp.host", "heartbeat.url"]
