"""Notifications as people without scripts set them up and look at them."""

import asyncio
import re

import pytest

from croncord.domain.notifications.model import JOB_KINDS, Route
from croncord.features.notifications import service as notifications
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.operations import ChannelDefinition
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries, SendTest
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages, refused

pytestmark = pytest.mark.heavy

HERE = "/settings/notifications"
URL = "https://hooks.example.com/very-secret"
CHANNEL = {"name": "chat", "kind": "webhook", "value": URL}


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("admin")
        yield page_client


async def done(page_client, answer):
    assert answer.status == 303, await answer.text()
    assert answer.headers["Location"].startswith(HERE)
    page = await page_client.text(HERE)
    check_html(page)
    return page


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ({"kind": "alertmanager", "key": "token"}, "alertmanager: https://hooks.example.com/…"),
        ({"kind": "opsgenie", "key": "token", "value": ""}, "5 April 2027; before then, move to"),
    ],
)
async def test_the_form_saves_alertmanager_and_warns_of_opsgenie(page_client, fields, shown):
    assert shown in await done(
        page_client, await page_client.post(f"{HERE}/channels", CHANNEL | fields)
    )


async def test_a_channel_is_set_tested_and_deleted(page_client):
    state = page_client.backend.replica.state
    page = await page_client.text(HERE)
    check_html(page)
    assert "Add a channel and use it for all jobs." in page
    page = await refused(await page_client.post(f"{HERE}/channels", CHANNEL | {"to": "a b"}))
    assert 'value="chat"' in page
    assert "very-secret" not in page
    page = await done(page_client, await page_client.post(f"{HERE}/channels", CHANNEL))
    assert "webhook: https://hooks.example.com/…" in page
    assert "very-secret" not in page
    await page_client.backend.job(notify={"channels": ["chat"]})
    await refused(await page_client.post(f"{HERE}/channels/chat/delete"), 409)
    page = await done(page_client, await page_client.post(f"{HERE}/channels/chat/test"))
    assert "this is a test notification" in page
    await page_client.backend.services.jobs.patch(ADMIN, "backup", {"notify": None})
    await done(page_client, await page_client.post(f"{HERE}/channels/chat/delete"))
    assert not state.channels
    assert (await page_client.post(f"{HERE}/channels/chat/test")).status == 404


@pytest.mark.parametrize(
    ("attempt", "status", "told"),
    [
        ({"answer": "200 ok"}, 303, "Test notification delivered to chat: 200 ok"),
        ({"error": "answered 404: no_service"}, 409, "answered 404: no_service"),
    ],
)
@pytest.mark.parametrize("action", ["channels/chat/test", "channels"])
async def test_a_test_shows_what_the_channel_answered(
    page_client, monkeypatch, action, attempt, status, told
):
    await page_client.post(f"{HERE}/channels", CHANNEL)
    backend = page_client.backend
    monkeypatch.setattr(notifications, "ANSWER_SECONDS", 10)

    async def answer(_index, command, _outcome):
        if isinstance(command, SendTest):
            now, term = backend.clock.now(), backend.replica.state.term
            result = DeliveryResult(
                delivery_id=command.delivery_id, at=now, reached=True, **attempt
            )
            await backend.do(RecordDeliveries(at=now, by="node:n1", term=term, results=(result,)))

    tasks = []
    backend.replica.subscribe(lambda *told: tasks.append(asyncio.ensure_future(answer(*told))))
    answered = await page_client.post(f"{HERE}/{action}", CHANNEL, test="true")
    assert answered.status == status
    page = await answered.text() if status != 303 else await page_client.text(HERE)
    assert told in page
    await asyncio.gather(*tasks)


async def test_the_settings_are_saved_and_secrets_stay(page_client):
    await page_client.post(f"{HERE}/channels", CHANNEL)
    form = [
        ("channels", "chat"),
        ("on", "failure"),
        ("on", "late"),
        ("no_quorum", "true"),
        ("url", "https://cron.example"),
        ("smtp.host", "mail.example.com"),
        ("smtp.port", "465"),
        ("smtp.security", "tls"),
        ("smtp.sender", "cron@example.com"),
        ("smtp.username", "cron"),
        ("password", "open-sesame"),
        ("value", URL),
        ("heartbeat.every_seconds", "5m"),
    ]
    page = await done(page_client, await page_client.post(HERE, form))
    assert "open-sesame" not in page
    assert "very-secret" not in page
    rule = page_client.backend.replica.state.notify_rule
    assert (rule.on, rule.channels) == (("failure", "late"), ("chat",))
    assert (rule.smtp.port, rule.smtp.security, rule.heartbeat.every_seconds) == (465, "tls", 300)
    again = [(name, value) for name, value in form if name not in ("password", "value")]
    await done(page_client, await page_client.post(HERE, again))
    kept = page_client.backend.replica.state.notify_rule
    assert (kept.smtp.sealed, kept.heartbeat.sealed) == (rule.smtp.sealed, rule.heartbeat.sealed)
    await done(page_client, await page_client.post(HERE, [*again, ("no_heartbeat", "true")]))
    assert not page_client.backend.replica.state.notify_rule.heartbeat.shown


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("smtp.port", "x"),
        ("smtp.port", "0"),
        ("heartbeat.every_seconds", "often"),
        ("value", "gopher://x"),
        ("on", "triumph"),
    ],
)
async def test_settings_that_cannot_be_are_refused(page_client, field, value):
    page = await refused(await page_client.post(HERE, {field: value}))
    assert 'role="alert"' in page


async def test_settings_that_are_refused_stay_as_they_were_typed(page_client):
    await page_client.post(f"{HERE}/channels", CHANNEL)
    form = [
        ("channels", "chat"),
        ("on", "late"),
        ("url", "https://cron.example"),
        ("smtp.host", "mail.example.com"),
        ("smtp.port", "often"),
        ("smtp.sender", "cron@example.com"),
        ("password", "open-sesame"),
        ("heartbeat.every_seconds", "7m"),
    ]
    page = await refused(await page_client.post(HERE, form))
    for typed in ("https://cron.example", "mail.example.com", "often", "cron@example.com", "7m"):
        assert f'value="{typed}"' in page, typed
    assert 'name="channels" value="chat" checked' in page
    assert 'name="on" value="late" checked' in page
    assert 'name="on" value="failure" checked' not in page
    assert "open-sesame" not in page


async def test_the_editor_of_a_job_has_it_all(page_client):
    await page_client.post(f"{HERE}/channels", CHANNEL)
    await page_client.backend.job()
    page = await page_client.text("/jobs/backup/edit")
    check_html(page)
    for name in ("notify.channels", "notify.on", "notify.muted", "expect_within_seconds"):
        assert f'name="{name}"' in page, name
    assert page.count('name="notify.on"') == len(JOB_KINDS)
    form = [
        ("name", "backup"),
        ("script", "true\n"),
        ("schedule", "@daily"),
        ("notify.channels", "chat"),
        ("notify.on", "failure"),
        ("notify.on", "late"),
        ("notify.too_long_seconds", "10m"),
        ("expect_within_seconds", "26h"),
        ("version", "1"),
    ]
    answer = await page_client.post("/jobs/backup/edit", form)
    assert answer.status == 303, await answer.text()
    spec = page_client.backend.replica.state.job_named("backup").spec
    assert spec.expect_within_seconds == 26 * 3600
    assert (spec.notify.channels, spec.notify.on) == (("chat",), ("failure", "late", "too_long"))
    assert spec.notify.too_long_seconds == 600
    page = await page_client.text("/jobs/backup/edit")
    check_html(page)
    assert "if no run succeeds for 1 d 2 h" in page
    form = [pair for pair in form if not pair[0].startswith(("notify", "expect", "version"))]
    form += [("expect_within_seconds", ""), ("notify.too_long_seconds", ""), ("version", "2")]
    assert (await page_client.post("/jobs/backup/edit", form)).status == 303
    spec = page_client.backend.replica.state.job_named("backup").spec
    assert (spec.expect_within_seconds, spec.notify.channels, spec.notify.on) == (None, (), ())
    assert spec.notify.too_long_seconds is None


async def test_a_wrong_channel_is_reported_at_its_field(page_client):
    form = {"name": "x", "script": "true\n", "schedule": "@daily", "notify.channels": "nobody"}
    page = await refused(await page_client.post("/jobs/new", form))
    assert "no channel is named" in page
    assert "(unknown)" in page


@pytest.mark.parametrize("role", ["viewer", "operator"])
async def test_every_user_sees_the_delivery_history_with_each_attempt(backend, role):
    await backend.notification_service.put_channel(
        ADMIN, ChannelDefinition(channel="chat", body={"kind": "webhook", "url": URL})
    )
    await backend.notification_service.put_settings(ADMIN, {"channels": ["chat"]})
    await backend.job("<b>job")
    run = await backend.ran("<b>job", state="failed")
    (delivery,) = backend.replica.state.deliveries.values()
    at = backend.clock.now()
    result = DeliveryResult(delivery_id=delivery.id, at=at, error="<i>no connection")
    command = RecordDeliveries(
        at=at, by="node:n1", term=backend.replica.state.term, results=(result,)
    )
    await backend.do(command)
    async with open_pages(backend) as page_client:
        await page_client.sign_in(role)
        for page in (HERE, f"{HERE}?job=%3Cb%3Ejob", "/jobs/%3Cb%3Ejob?tab=settings"):
            text = await page_client.text(page)
            check_html(text)
            assert "&lt;b&gt;job failed (exit code 1)" in text, page
            assert "delivery failed; admins can see the cause" in text, page
            assert "no connection" not in text
            assert f"/runs/{run}" in text
            assert "<b>job" not in text
        assert ("Channels" in await page_client.text(HERE)) == (role == "operator")
        for path in ("", "/channels", "/channels/chat/test", "/channels/chat/delete"):
            assert (await page_client.post(f"{HERE}{path}", CHANNEL)).status == 403, path
        await page_client.sign_in("admin")
        assert "&lt;i&gt;no connection" in await page_client.text(HERE)


async def test_the_channel_form_has_only_the_fields_of_its_service(page_client):
    for kind, service in KINDS.items():
        page = await page_client.text(f"{HERE}/channels?kind={kind}")
        check_html(page)
        names = re.findall(r'name="(value|key|chat|to|command|body)"', page)
        assert names == [it.replace("url", "value") for it in service.needs + service.takes]


async def test_adding_never_replaces_a_channel_and_editing_keeps_its_url(page_client):
    channels = page_client.backend.replica.state.channels
    await page_client.post(f"{HERE}/channels", CHANNEL, body='{"marker": 1}')
    sealed = channels["chat"].sealed
    await refused(await page_client.post(f"{HERE}/channels", CHANNEL, is_new="true"), 409)
    page = await page_client.text(f"{HERE}/channels?name=chat")
    assert "marker" in page
    assert "very-secret" not in page
    await done(page_client, await page_client.post(f"{HERE}/channels", CHANNEL | {"value": ""}))
    assert channels["chat"].sealed == sealed


EMAIL = {"name": "mail", "kind": "email", "to": "ops@example.com", "is_new": "true"}
SERVER = {
    "smtp.host": "mail.example.com",
    "smtp.sender": "cron@example.com",
    "smtp.username": "cron",
    "password": "open-sesame",
}


async def test_the_first_email_channel_saves_the_mail_server_and_later_ones_name_it(page_client):
    state, form = page_client.backend.replica.state, f"{HERE}/channels?kind=email"
    await page_client.post(HERE, on="late", url="https://cron.example")
    assert 'name="smtp.host"' in await page_client.text(form)
    answer = await page_client.post(f"{HERE}/channels", EMAIL | SERVER, make_default="true")
    await done(page_client, answer)
    rule = state.notify_rule
    assert (rule.smtp.host, rule.smtp.port, bool(rule.smtp.sealed)) == (
        "mail.example.com",
        587,
        True,
    )
    assert (rule.channels, rule.on, rule.url) == (("mail",), ("late",), "https://cron.example")
    page = await page_client.text(form)
    assert 'name="smtp.host"' not in page
    assert "Email is sent through mail.example.com." in page


@pytest.mark.parametrize(
    "wrong", [{"to": "nobody"}, {"smtp.sender": "nobody"}, {"smtp.host": ""}, {"smtp.port": "x"}]
)
async def test_an_error_saves_neither_channel_nor_mail_server_and_keeps_the_input(
    page_client, wrong
):
    state, form = page_client.backend.replica.state, EMAIL | SERVER | wrong
    page = await refused(await page_client.post(f"{HERE}/channels", form))
    assert (dict(state.channels), state.notify_rule.smtp.host) == ({}, "")
    for name in form.keys() - {"password"}:
        assert f'name="{name}" value="{form[name]}"' in page, name
    assert "open-sesame" not in page
    assert 'placeholder="Enter it again"' in page


async def test_a_channel_form_does_not_replace_a_mail_server_that_it_did_not_show(page_client):
    page = await page_client.text(f"{HERE}/channels?kind=email")
    seen = {"smtp.seen": re.search(r'name="smtp.seen" value="(\w+)"', page)[1]}
    await page_client.post(HERE, SERVER | {"smtp.host": "theirs.example.com"})
    answer = await page_client.post(f"{HERE}/channels", EMAIL | SERVER | seen)
    assert "theirs.example.com" in await refused(answer, 409)
    assert page_client.backend.replica.state.notify_rule.smtp.host == "theirs.example.com"


async def test_routing_rules_are_changed_one_at_a_time(page_client):
    state, routes = page_client.backend.replica.state, f"{HERE}/routes"
    await page_client.backend.job(tags=["billing"])
    await page_client.post(f"{HERE}/channels", CHANNEL)
    await page_client.post(HERE, routes="etl-=chat")
    assert 'value="biling"' in await refused(await page_client.post(routes, tag="biling"))
    page = await done(page_client, await page_client.post(routes, tag="biling", channels="chat"))
    assert "Did you mean “billing”?" in page
    first, second = re.findall(r"routes\?rule=(\w+)", page)
    assert 'value="chat" checked' in await page_client.text(f"{routes}?rule={second}")
    await done(page_client, await page_client.post(f"{routes}/delete", rule=first))
    edit = {"rule": second, "tag": "team=a", "prefix": "x", "channels": "chat"}
    await done(page_client, await page_client.post(routes, edit))
    assert 'value="team=a"' in await refused(await page_client.post(routes, edit), 409)
    assert (await page_client.post(f"{routes}/delete", rule=first)).status == 404
    await done(page_client, await page_client.post(HERE, on="failure"))
    assert state.notify_rule.routes == (Route(tag="team=a", prefix="x", channels=("chat",)),)


async def test_the_most_routing_rules_fit_on_the_page(page_client):
    await page_client.post(f"{HERE}/channels", CHANNEL)
    rules = "\n".join(f"tag:team-{number}=chat" for number in range(200))
    assert len(await done(page_client, await page_client.post(HERE, routes=rules))) < 150_000
    answer = await page_client.post(f"{HERE}/routes", tag="a", channels="chat")
    assert "at most 200 routing rules" in await refused(answer, 409)
