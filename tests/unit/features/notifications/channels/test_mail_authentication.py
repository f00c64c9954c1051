"""Encryption, passwords and OAuth for SMTP, against servers on loopback."""

import json
from datetime import UTC, datetime
from urllib.parse import parse_qsl

import pytest

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.notifications.model import (
    MICROSOFT_SMTP_SCOPE,
    SMTP_SEAL,
    Channel,
    Delivery,
    Notification,
    NotifySettings,
    Smtp,
    SmtpOAuth,
)
from croncord.features.notifications.channels import mail
from croncord.features.notifications.channels.dispatch import Senders
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.node.vault import SecretVault
from croncord.state.state import ClusterState
from croncord.state.tables.notify_tables import NOTIFY_KEY
from tests.support.backend.services import CLUSTER_SECRET
from tests.support.builders import NOON
from tests.support.certificates import plain_authority, write_files
from tests.support.servers.notification_sinks import http_sink, server_tls, smtp_sink

VAULT = SecretVault(CLUSTER_SECRET)
MAILBOX = "cron@example.com"
SECRET = "Sesam öffne+dich&芝麻"
DISABLED = "535 5.7.139 Authentication unsuccessful, basic authentication is disabled."


@pytest.fixture
def tls(tmp_path, monkeypatch):
    """A server's context with a certificate from a private CA that lacks the key usage extension."""
    files = write_files(tmp_path, authority=plain_authority())
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    return server_tls(files.cert, files.key)


@pytest.fixture
def server(tls):
    with smtp_sink(tls=tls) as sink:
        yield sink


@pytest.fixture
def provider(tls, server):
    """A token endpoint that issues the tokens t1, t2 and so on."""
    server.extensions = ["AUTH LOGIN XOAUTH2"]
    with http_sink() as sink:
        sink.server.socket = tls.wrap_socket(
            sink.server.socket, server_side=True, do_handshake_on_connect=False
        )
        sink.expires_in = 3599

        def issue(*_):
            token = {"access_token": f"t{len(sink.requests)}", "expires_in": sink.expires_in}
            return 200, {}, json.dumps(token).encode()

        sink.answer = issue
        url = sink.url.replace("http:", "https:")
        sink.oauth = SmtpOAuth(token_url=url, client_id="app", scope=MICROSOFT_SMTP_SCOPE)
        yield sink


@pytest.fixture
def senders():
    return Senders(node="n1", vault=VAULT, commands={})


async def send(senders, server, *, secret=SECRET, to="ops@example.com", **fields):
    defaults = {"host": "127.0.0.1", "port": server.port, "sender": MAILBOX, "username": MAILBOX}
    smtp = Smtp(sealed=VAULT.seal(SMTP_SEAL, secret), **defaults | fields)
    state = ClusterState()
    state.notify_settings[NOTIFY_KEY] = NotifySettings(smtp=smtp)
    channel = Channel(name="ops", kind="email", shown="", to=(to,), updated_at=NOON, updated_by="")
    notification = Notification(kind="test", at=NOON)
    delivery = Delivery(id="d", channel="ops", notice=notification, created_at=NOON, next_at=NOON)
    return await senders.send(state, channel, delivery)


async def error_of(senders, server, **fields):
    with pytest.raises(DeliveryError) as caught:
        await send(senders, server, **fields)
    assert not server.mails
    return str(caught.value)


@pytest.mark.parametrize("security", ["starttls", "tls"])
async def test_non_ascii_password_works_with_login(senders, server, security):
    server.extensions, server.is_implicit_tls = ["AUTH LOGIN"], security == "tls"
    await send(senders, server, security=security)
    assert (server.logins, server.was_encrypted) == ([(MAILBOX, SECRET)], [True])


async def test_non_ascii_mailbox_needs_smtputf8(senders, server):
    assert "does not offer SMTPUTF8" in await error_of(senders, server, to="zoë@example.com")
    server.extensions.append("SMTPUTF8")
    await send(senders, server, to="zoë@example.com")
    assert server.mails[0][1] == ["zoë@example.com"]


async def test_server_without_ehlo_gets_helo(senders, server, monkeypatch):
    handler = server.server.RequestHandlerClass
    monkeypatch.setattr(handler, "on_ehlo", lambda session, _: session.echo("502 unknown"))
    await send(senders, server, security="none", username="")
    assert server.mails


@pytest.mark.parametrize("step", ["STARTTLS", "AUTH"])
@pytest.mark.parametrize("response", ["421 try later", ""])
async def test_disconnect_before_the_envelope_is_temporary(senders, server, step, response):
    server.faults = {step: [response]}
    with pytest.raises(DeliveryError, match=response or "closed the connection") as caught:
        await send(senders, server)
    assert (caught.value.reached, caught.value.is_unconfirmed) == (False, False)


async def test_implicit_tls_on_a_starttls_port_names_the_cause(senders, server):
    error = await error_of(senders, server, security="tls")
    assert "does not use implicit TLS, so set the SMTP security to starttls" in error


async def test_starttls_on_an_implicit_tls_port_names_the_cause(senders, server, monkeypatch):
    monkeypatch.setattr(mail, "FIRST_GREETING_SECONDS", 0.1)
    server.is_implicit_tls = True
    error = await error_of(senders, server)
    assert error.startswith("timed out")
    assert error.endswith("uses implicit TLS, set the SMTP security to tls")


@pytest.mark.parametrize("security", ["starttls", "tls"])
async def test_certificate_error_shows_the_cause(senders, server, tmp_path, security):
    authority = plain_authority()
    files = write_files(tmp_path, authority=authority, at=datetime(2020, 1, 1, tzinfo=UTC))
    server.tls, server.is_implicit_tls = server_tls(files.cert, files.key), security == "tls"
    assert "has expired" in await error_of(senders, server, security=security)


@pytest.mark.parametrize(
    ("offered", "response", "expected"),
    [
        ("AUTH XOAUTH2", "235 ok", "offers only XOAUTH2 for authentication; set up OAuth"),
        ("AUTH LOGIN XOAUTH2", DISABLED, "has disabled passwords, so set up OAuth"),
        ("AUTH PLAIN", f"535 {SECRET} is wrong", "responded with 535 *** is wrong"),
        ("SIZE 1000000", "235 ok", "does not offer authentication"),
    ],
)
async def test_password_error_says_what_to_do(senders, server, offered, response, expected):
    server.extensions, server.auth_response = [offered], response
    assert expected in await error_of(senders, server)


async def test_rejected_password_is_reported_although_the_server_disconnects(senders, server):
    server.extensions, server.faults = ["AUTH PLAIN LOGIN"], {"AUTH": ["535 wrong password"]}
    assert "535 wrong password" in await error_of(senders, server)


async def test_oauth_token_is_reused_until_the_credentials_change(senders, server, provider):
    for secret in (SECRET, SECRET, "rotated"):
        await send(senders, server, oauth=provider.oauth, secret=secret)
    assert server.logins == [(MAILBOX, f"Bearer {token}") for token in ("t1", "t1", "t2")]
    assert dict(parse_qsl(provider.requests[0][3].decode())) == {
        "grant_type": "client_credentials",
        "client_id": "app",
        "client_secret": SECRET,
        "scope": "https://outlook.office365.com/.default",
    }


async def test_token_that_expires_soon_is_replaced(senders, server, provider):
    provider.expires_in = "60"
    for _ in range(2):
        await send(senders, server, oauth=provider.oauth)
    assert [token for _, token in server.logins] == ["Bearer t1", "Bearer t2"]


async def test_rejected_token_is_replaced(senders, server, provider):
    server.auth_response = "535 5.7.3 Authentication unsuccessful"
    assert "535 5.7.3" in await error_of(senders, server, oauth=provider.oauth)
    server.auth_response = "235 ok"
    await send(senders, server, oauth=provider.oauth)
    assert server.logins[-1] == (MAILBOX, "Bearer t2")


@pytest.mark.parametrize(
    ("status", "body", "expected"),
    [
        (401, {"error": "invalid_client", "error_description": f"bad {SECRET}"}, "client bad ***"),
        (200, "<html>" * 20_000, "HTTP 200: no access token"),
        (307, {}, "HTTP 307"),
    ],
    ids=["rejected", "page", "redirect"],
)
async def test_token_endpoint_failure_is_reported(
    senders, server, provider, status, body, expected
):
    provider.answer = lambda *_: (status, {"Location": "/other"}, json.dumps(body).encode())
    assert expected in await error_of(senders, server, oauth=provider.oauth)
    assert (len(provider.requests), server.logins) == (1, [])


async def test_client_secret_is_never_used_as_a_password(senders, server, provider):
    server.extensions = ["AUTH PLAIN LOGIN"]
    assert "not XOAUTH2" in await error_of(senders, server, oauth=provider.oauth)
    assert not server.logins


async def test_token_endpoint_must_be_an_allowed_host(server, provider):
    policy = SecurityPolicy(notify_allowed_hosts=("localhost",))
    senders = Senders(node="n1", vault=VAULT, commands={}, policy=policy)
    error = await error_of(senders, server, host="localhost", oauth=provider.oauth)
    assert "127.0.0.1 is not allowed" in error
    assert not provider.requests
