"""SMTP settings in the API and the web UI: OAuth, stored secrets and default ports."""

import pytest

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.notifications.model import MICROSOFT_SMTP_SCOPE, SMTP_SEAL
from croncord.features.notifications import service as notifications
from croncord.features.notifications.operations import ChannelDefinition, ChannelRef
from croncord.state.notifications.deliveries import RecordDeliveries
from croncord.state.secrets import sealed_values
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages, refused

SETTINGS = "/api/v1/notifications/settings"
PAGE = "/settings/notifications"
SECRET = "open-sesame"
RELAY = {"host": "smtp.example.com", "sender": "cron@example.com"}
MAILBOX = RELAY | {"username": "cron@example.com"}
CLIENT = {"token_url": "https://login.example.com/tenant/token", "client_id": "app"}
OAUTH = MAILBOX | {"oauth": CLIENT | {"client_secret": SECRET}}


async def save(api, smtp):
    response = await api.ask("PUT", SETTINGS, json={"smtp": smtp})
    assert response.status == 200, await response.text()
    return (await response.json())["smtp"]


async def wrong_fields(api, smtp):
    return await api.wrong_fields("PUT", SETTINGS, json={"smtp": smtp})


def stored_secrets(backend):
    """Return the values that backups and a rotation of the cluster secret work with."""
    vault = backend.notification_service._vault
    return {it.name: vault.open(it.name, it.sealed) for it in sealed_values(backend.replica.state)}


async def test_client_secret_is_encrypted_kept_and_never_shown(api, caplog):
    caplog.set_level("DEBUG")
    shown = await save(api, OAUTH)
    assert shown["oauth"] == CLIENT | {"scope": MICROSOFT_SMTP_SCOPE}
    assert not shown.pop("has_password")
    await save(api, shown)
    assert stored_secrets(api.backend) == {SMTP_SEAL: SECRET}
    audit = await (await api.ask("GET", "/api/v1/audit")).text()
    assert f"SMTP OAuth client app at {CLIENT['token_url']}" in audit
    tables = [dict(table) for table in api.backend.replica.state.tables().values()]
    assert SECRET not in f"{shown} {audit} {tables} {caplog.text}"


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"oauth": CLIENT | {"token_url": "https://other.example.com/t"}}, "oauth.client_secret"),
        ({"oauth": CLIENT | {"scope": "other"}}, "oauth.client_secret"),
        ({"oauth": CLIENT, "host": "other.example.com"}, "oauth.client_secret"),
        ({}, "password"),
    ],
)
async def test_stored_client_secret_cannot_be_redirected(api, changes, field):
    await save(api, OAUTH)
    assert await wrong_fields(api, MAILBOX | changes) == [f"smtp.{field}"]
    await save(api, MAILBOX | changes | {"host": ""})
    assert await wrong_fields(api, MAILBOX | changes) == [f"smtp.{field}"]


async def test_stored_password_does_not_become_a_client_secret(api):
    await save(api, MAILBOX | {"password": SECRET})
    assert await wrong_fields(api, MAILBOX | {"oauth": CLIENT}) == ["smtp.oauth.client_secret"]


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"username": ""}, "username"),
        ({"password": "x"}, "password"),
        ({"security": "none"}, "security"),
        ({"oauth": OAUTH["oauth"] | {"client_id": ""}}, "oauth.client_id"),
        *(
            ({"oauth": OAUTH["oauth"] | {"token_url": url}}, "oauth.token_url")
            for url in ("", "http://example.com/", "https://a:b@example.com/", "https://[")
        ),
    ],
)
async def test_invalid_oauth_settings_are_rejected(api, changes, field):
    assert await wrong_fields(api, OAUTH | changes) == [f"smtp.{field}"]


async def test_token_url_must_be_an_allowed_host(api, monkeypatch):
    policy = SecurityPolicy(notify_allowed_hosts=("smtp.example.com",))
    monkeypatch.setattr(api.backend.notification_service, "_policy", policy)
    assert await wrong_fields(api, OAUTH) == ["smtp.oauth.token_url"]


async def test_default_port_follows_the_security_mode(api):
    for security, port in (("starttls", 587), ("tls", 465), ("none", 587)):
        assert (await save(api, RELAY | {"security": security}))["port"] == port


async def test_request_without_a_port_keeps_a_stored_587(api):
    await save(api, RELAY | {"security": "none", "port": 587})
    assert (await save(api, RELAY | {"security": "none"}))["port"] == 587


@pytest.fixture
async def admin(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("admin")
        yield page_client


async def test_form_sets_keeps_and_removes_oauth(admin, backend):
    relay = {f"smtp.{name}": value for name, value in RELAY.items()}
    form = relay | {"smtp.username": "cron@example.com"}
    form |= {f"smtp.oauth.{name}": value for name, value in CLIENT.items()}
    assert f'value="{CLIENT["token_url"]}"' in await refused(await admin.post(PAGE, form))
    for secret in (SECRET, ""):
        assert (await admin.post(PAGE, form | {"client_secret": secret})).status == 303
        assert stored_secrets(backend) == {SMTP_SEAL: SECRET}
    page = await admin.text(PAGE)
    check_html(page)
    assert 'name="smtp.oauth.client_id" value="app"' in page
    assert SECRET not in page
    assert (await admin.post(PAGE, relay)).status == 303
    assert (backend.replica.state.notify_rule.smtp.oauth, stored_secrets(backend)) == (None, {})


@pytest.mark.parametrize(("typed", "stored"), [("", 465), ("587", 587)])
async def test_form_shows_only_a_port_that_is_not_the_default(admin, backend, typed, stored):
    await admin.post(PAGE, {"smtp.security": "tls", "smtp.port": typed})
    assert backend.replica.state.notify_rule.smtp.port == stored
    assert f'name="smtp.port" value="{typed}"' in await admin.text(PAGE)


async def test_history_shows_an_email_that_awaits_confirmation(admin, backend, monkeypatch):
    monkeypatch.setattr(notifications, "ANSWER_SECONDS", 0)
    service = backend.notification_service
    await service.put_channel(
        ADMIN, ChannelDefinition(channel="mail", body={"kind": "email", "to": ["ops@example.com"]})
    )
    queued = await service.test_channel(ADMIN, ChannelRef(channel="mail"))
    assert not queued.awaits_confirmation
    sent = RecordDeliveries(
        at=backend.clock.now(),
        by="node:n1",
        term=backend.replica.state.term,
        results=(),
        sent=(queued.id,),
    )
    await backend.replica.propose(sent)
    assert "Waiting for the SMTP server to confirm" in await admin.text(PAGE)
