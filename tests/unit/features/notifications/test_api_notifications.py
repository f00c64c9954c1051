"""Channels, settings and what was told, over the API: checked, seen by whom it concerns, no secrets."""

import pytest

from croncord.domain.notifications.model import Notify
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from croncord.state.notifications.node_alerts import RaiseNodeAlert

API = "/api/v1/notifications"
OPS = f"{API}/channels/ops"
URL = "https://hooks.example.com:8443/services/T000/very-secret"
MAIL = {"host": "mail.example.com", "sender": "cron@example.com"}


async def webhook(api, name="ops", url=URL):
    answer = await api.ask("PUT", f"{API}/channels/{name}", json={"kind": "webhook", "url": url})
    assert answer.status == 200, await answer.text()
    return await answer.json()


async def settings(api, **fields):
    answer = await api.ask("PUT", f"{API}/settings", json=fields)
    assert answer.status == 200, await answer.text()
    return await answer.json()


async def test_a_channel_is_made_listed_used_and_deleted(api):
    made = await webhook(api)
    assert made.pop("updated_at")
    assert made == {
        "style": "events",
        "error": "",
        "failing_since": None,
        "name": "ops",
        "kind": "webhook",
        "shown": "https://hooks.example.com:8443/…",
        "hint": "",
        "to": [],
        "command": "",
        "chat": "",
        "body": "",
        "is_default": False,
        "jobs": [],
        "is_readable": True,
        "updated_by": "token:admin",
    }
    await api.backend.job(notify={"channels": ["ops"]})
    await settings(api, channels=["ops"])
    (listed,) = (await api.get(f"{API}/channels", role="operator"))["items"]
    assert (listed["jobs"], listed["is_default"]) == (["backup"], True)
    assert (await api.problem("DELETE", OPS))[0] == 409
    await settings(api)
    assert (await api.problem("DELETE", OPS))[0] == 409
    await api.ask("PATCH", "/api/v1/jobs/backup", json={"notify": None})
    assert (await api.ask("DELETE", OPS)).status == 204
    assert (await api.problem("DELETE", OPS))[0] == 404


async def test_urls_and_passwords_are_in_neither_the_replicated_state_nor_any_response(api, caplog):
    caplog.set_level("DEBUG")
    await webhook(api)
    await settings(
        api,
        channels=["ops"],
        smtp=MAIL | {"username": "cron", "password": "open-sesame-1"},
        heartbeat={"url": f"{URL}?beat"},
    )
    await api.backend.job()
    await api.backend.ran(state="failed")
    await api.ask("POST", f"{OPS}/test")
    state = api.backend.replica.state
    agreed = [str(dict(table)) for table in state.tables().values()]
    told = [
        await (await api.ask("GET", path)).text()
        for path in (API, f"{API}/channels", f"{API}/settings", "/api/v1/audit", "/api/v1/jobs")
    ]
    for text in (*agreed, *told, caplog.text):
        assert "very-secret" not in text
        assert "open-sesame" not in text


@pytest.mark.parametrize(
    ("fields", "wrong"),
    [
        ({"kind": "slack"}, ["url"]),
        ({"kind": "slack", "url": URL, "key": "x"}, ["key"]),
        ({"kind": "telegram", "key": "x"}, ["chat"]),
        ({"kind": "telegram", "chat": "1"}, ["key"]),
        ({"kind": "pagerduty", "key": "two words"}, ["key"]),
        ({"kind": "pagerduty", "key": "x", "url": "pagerduty.example"}, ["url"]),
        ({"kind": "ntfy", "url": "https://ntfy.example/"}, ["url"]),
        ({"kind": "webhook", "url": URL, "body": "{headline}"}, ["body"]),
        ({"kind": "webhook", "url": URL, "body": '["{nothing}"]'}, ["body"]),
    ],
)
async def test_a_channel_needs_what_its_service_needs(api, fields, wrong):
    assert await api.wrong_fields("PUT", OPS, json=fields) == wrong


async def test_the_key_of_a_service_is_encrypted_and_stays_with_its_url(api):
    service = {"kind": "pagerduty", "key": "very-secret", "url": "https://events.example"}
    assert "very-secret" not in str(await (await api.ask("PUT", OPS, json=service)).json())
    assert "very-secret" not in str(api.backend.replica.state.channels)
    kept = await (await api.ask("PUT", OPS, json={"kind": "pagerduty"})).json()
    assert kept["shown"] == "https://events.example/…"
    elsewhere = {"kind": "pagerduty", "url": "https://other.example"}
    assert await api.wrong_fields("PUT", OPS, json=elsewhere) == ["key"]
    usual = await (await api.ask("PUT", OPS, json={"kind": "pagerduty", "key": "x"})).json()
    assert usual["shown"] == "https://events.pagerduty.com/…"


async def test_a_webhook_to_a_known_service_keeps_its_form_and_names_the_kind(api):
    there = {"kind": "webhook", "url": "https://discord.com/api/webhooks/1/x/slack"}
    told = await (await api.ask("PUT", OPS, json=there)).json()
    assert told["kind"] == "webhook"
    assert "the channel kind discord" in told["hint"]


async def test_what_is_secret_stays_when_it_is_left_out(api):
    await webhook(api)
    mail = MAIL | {"username": "cron", "password": "open-sesame-1"}
    await settings(api, smtp=mail, heartbeat={"url": URL})
    before = api.backend.replica.state.notify_rule
    sealed = api.backend.replica.state.channels["ops"].sealed
    assert (await api.ask("PUT", OPS, json={"kind": "webhook"})).status == 200
    assert api.backend.replica.state.channels["ops"].sealed == sealed
    del mail["password"]
    shown = await settings(api, smtp=mail, heartbeat={"every_seconds": 30})
    assert shown["smtp"]["has_password"]
    assert shown["heartbeat"] == {"shown": "https://hooks.example.com:8443/…", "every_seconds": 30}
    after = api.backend.replica.state.notify_rule
    assert after.smtp.sealed == before.smtp.sealed
    assert after.heartbeat.sealed == before.heartbeat.sealed
    shown = await settings(
        api, smtp={"host": "mail.example.com", "sender": "a@b"}, heartbeat={"url": ""}
    )
    assert not shown["smtp"]["has_password"]
    assert shown["heartbeat"]["shown"] == ""


async def test_a_password_does_not_follow_to_another_host(api):
    await settings(api, smtp=MAIL | {"username": "cron", "password": "open-sesame-1"})
    other = {"host": "evil.example.com", "sender": "cron@example.com", "username": "cron"}
    fields = await api.wrong_fields("PUT", f"{API}/settings", json={"smtp": other})
    assert fields == ["smtp.password"]
    other = {"host": "mail.example.com:587", "sender": "cron@example.com"}
    assert await api.wrong_fields("PUT", f"{API}/settings", json={"smtp": other}) == ["smtp.host"]


@pytest.mark.parametrize(
    ("body", "fields"),
    [
        ({}, ["kind"]),
        ({"kind": "webhook"}, ["url"]),
        ({"kind": "webhook", "url": "ftp://x/"}, ["url"]),
        ({"kind": "webhook", "url": "file:///etc/passwd"}, ["url"]),
        ({"kind": "webhook", "url": "https://"}, ["url"]),
        ({"kind": "webhook", "url": "https://x:99999/"}, ["url"]),
        ({"kind": "webhook", "url": "https://x/\r\nHost: y"}, ["url"]),
        ({"kind": "webhook", "url": "https://x/#y"}, ["url"]),
        ({"kind": "email", "to": []}, ["to"]),
        ({"kind": "email", "to": ["ops"]}, ["to"]),
        ({"kind": "email", "to": ["a@b\r\nBcc: c@d"]}, ["to"]),
        ({"kind": "command", "url": "https://x/", "command": "page"}, ["url"]),
        ({"kind": "pigeon"}, ["kind"]),
    ],
)
async def test_a_channel_that_cannot_be_is_refused(api, body, fields):
    assert await api.wrong_fields("PUT", OPS, json=body) == fields


@pytest.mark.parametrize(
    ("body", "fields"),
    [
        ({"on": ["triumph"]}, ["on"]),
        ({"channels": ["nobody"]}, ["channels"]),
        ({"url": "cron.example"}, ["url"]),
        ({"report": {"channels": ["ops"], "timezone": "Berlin"}}, ["report.timezone"]),
        ({"heartbeat": {"url": "gopher://x"}}, ["heartbeat.url"]),
        ({"heartbeat": {"every_seconds": 1}}, ["heartbeat.every_seconds"]),
        ({"smtp": {"host": "a b", "sender": "a@b"}}, ["smtp.host"]),
        ({"smtp": {"host": "mail"}}, ["smtp.sender"]),
        ({"smtp": MAIL | {"username": "cron"}}, ["smtp.password"]),
        (
            {"smtp": MAIL | {"username": "cron", "password": "x", "security": "none"}},
            ["smtp.security"],
        ),
    ],
)
async def test_settings_that_cannot_be_are_refused(api, body, fields):
    assert await api.wrong_fields("PUT", f"{API}/settings", json=body) == fields


@pytest.mark.parametrize(
    ("fields", "wrong"),
    [
        ({"notify": {"on": ["triumph"]}}, ["notify.on"]),
        ({"notify": {"channels": ["nobody"]}}, ["notify.channels"]),
        ({"notify": {"channels": ["a b"]}}, ["notify.channels"]),
        ({"notify": {"too_long_seconds": 0}}, ["notify.too_long_seconds"]),
        ({"notify": {"email": "x"}}, ["notify.email"]),
        ({"expect_within_seconds": 0}, ["expect_within_seconds"]),
    ],
)
async def test_a_job_that_names_an_unknown_channel_is_rejected(api, fields, wrong):
    job = {"name": "odd", "script": "true\n"} | fields
    assert await api.wrong_fields("POST", "/api/v1/jobs", json=job) == wrong


async def test_a_node_alert_is_hidden_from_users_who_are_limited_to_tags(api):
    await webhook(api)
    await settings(api, channels=["ops"])
    made = {"at": api.backend.clock.now(), "term": api.backend.replica.state.term}
    await api.backend.do(MarkNodes(**made, down=("n2",)))
    await api.backend.do(RaiseNodeAlert(**made, nodes=("n2",), jobs=("payroll",)))
    (item,) = (await api.get(API, role="viewer"))["items"]
    assert (item["kind"], item["text"]) == ("node_down", "node n2 is down")
    body = {"name": "b", "grants": [{"role": "operator", "tags": ["team-b"]}]}
    token = await (await api.ask("POST", "/api/v1/tokens", json=body)).json()
    api.tokens["other"] = token["token"]
    assert (await api.get(API, role="other"))["items"] == []


async def test_each_attempt_is_visible_only_to_users_who_see_the_job(api):
    await webhook(api)
    await settings(api, channels=["ops"])
    await api.backend.job(tags=["team-a"])
    run = await api.backend.ran(state="failed")
    (delivery,) = api.backend.replica.state.deliveries.values()
    at, term = api.backend.clock.now(), api.backend.replica.state.term
    result = DeliveryResult(delivery_id=delivery.id, at=at, error="no connection")
    await api.backend.do(RecordDeliveries(at=at, by="node:n1", term=term, results=(result,)))
    answer = await api.get(API, role="viewer")
    (item,) = answer["items"]
    assert answer["pending"] == 1
    assert (item["kind"], item["job"], item["run"], item["channel"], item["state"]) == (
        *("failure", "backup", run, "ops"),
        "pending",
    )
    assert item["attempts"][0]["error"] == "delivery failed; admins can see the cause"
    assert (await api.get(API))["items"][0]["attempts"][0]["error"] == "no connection"
    assert item["text"] == "backup failed (exit code 1)"
    assert (await api.get(f"{API}?job=backup&state=delivered"))["items"] == []
    body = {"name": "b", "grants": [{"role": "operator", "tags": ["team-b"]}]}
    made = await (await api.ask("POST", "/api/v1/tokens", json=body)).json()
    api.tokens["other"] = made["token"]
    assert (await api.get(API, role="other"))["items"] == []
    assert (await api.problem("GET", f"{API}?job=backup", role="other"))[0] == 404


async def test_a_test_is_on_its_way(api):
    await webhook(api)
    answer = await api.ask("POST", f"{OPS}/test")
    assert answer.status == 202
    made = await answer.json()
    assert (made["kind"], made["state"]) == ("test", "pending")
    assert made["id"] in api.backend.replica.state.deliveries
    assert (await api.problem("POST", f"{API}/channels/nobody/test"))[0] == 404


async def test_a_job_keeps_what_it_says(api):
    await webhook(api)
    await api.backend.job(
        notify={"on": ["failure"], "channels": ["ops"], "too_long_seconds": 60},
        expect_within_seconds=3600,
    )
    job = await api.get("/api/v1/jobs/backup")
    assert job["notify"] == {
        "on": ["failure"],
        "channels": ["ops"],
        "too_long_seconds": 60,
        "muted": False,
    }
    assert job["expect_within_seconds"] == 3600
    kept = api.backend.replica.state.job_named("backup").spec
    assert kept.notify == Notify(on=("failure",), channels=("ops",), too_long_seconds=60)
