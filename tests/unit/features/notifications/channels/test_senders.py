"""Every kind of notice, received by a real SMTP server, a real HTTP sink and a real program."""

import json
import socket
from datetime import timedelta

import msgspec
import pytest

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.notifications.model import (
    CHANNEL_SEAL,
    HEARTBEAT_SEAL,
    JOB_KINDS,
    SMTP_SEAL,
    Channel,
    Delivery,
    Heartbeat,
    Notification,
    NotifySettings,
    Smtp,
)
from croncord.features.notifications.channels import command, mail, webhook
from croncord.features.notifications.channels.dispatch import Senders
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.node.vault import SecretVault
from croncord.state.state import ClusterState
from croncord.state.tables.notify_tables import NOTIFY_KEY
from tests.support.backend.services import CLUSTER_SECRET
from tests.support.builders import NOON
from tests.support.certificates import write_files
from tests.support.servers.notification_sinks import http_sink, server_tls, smtp_sink

VAULT = SecretVault(CLUSTER_SECRET)
KINDS = (*JOB_KINDS, "no_quorum", "quorum", "test")
PASSWORD = "open sesame"


def delivery(kind="failure", **fields):
    about = {
        "job_id": "j1",
        "job": "<!channel> backup",
        "run_id": "r1",
        "state": "failed",
        "node": "n1",
        "attempt": 2,
        "nominal_time": NOON,
        "exit_code": 3,
        "failures": 2,
        "excerpt": "no space left",
    }
    if kind in ("no_quorum", "quorum", "test"):
        about = {"node": "n1"}
    if kind == "late":
        about = {"job_id": "j1", "job": "backup", "since": NOON - timedelta(hours=1)}
    notification = Notification(kind=kind, at=NOON + timedelta(seconds=90), **about | fields)
    return Delivery(
        id=f"id-{kind}", channel="ops", notice=notification, created_at=NOON, next_at=NOON
    )


def channel(kind, url="", **fields):
    sealed = VAULT.seal(f"{CHANNEL_SEAL}ops", url) if url else b""
    return Channel(
        name="ops", kind=kind, shown="", sealed=sealed, updated_at=NOON, updated_by="", **fields
    )


def state(port=0, **smtp):
    agreed = ClusterState()
    agreed.cluster_id = "c1"
    agreed.notify_settings[NOTIFY_KEY] = NotifySettings(
        url="https://cron.example/",
        smtp=Smtp(host="127.0.0.1", port=port, sender="cron@example.com", **smtp),
    )
    return agreed


@pytest.fixture
def sinks():
    return Senders(node="n1", vault=VAULT, commands={})


async def refused(sending):
    with pytest.raises(DeliveryError) as caught:
        await sending
    return str(caught.value), caught.value.reached


# Webhooks


async def test_a_webhook_gets_each_kind_as_slack_and_programs_read_it(sinks):
    with http_sink() as sink:
        for kind in KINDS:
            await sinks.send(state(), channel("webhook", sink.url), delivery(kind))
    assert sink.events() == list(KINDS)
    first = sink.payloads()[0]
    assert first["text"].startswith(
        "CronCord: &lt;!channel&gt; backup failed (exit code 3), 2 times in a row."
    )
    assert first["run"]["exit_code"] == 3
    assert first["job"] == {
        "id": "j1",
        "name": "<!channel> backup",
        "failures_in_a_row": 2,
        "owner": "",
        "description": "",
        "is_auto_paused": False,
    }
    assert first["link"] == "https://cron.example/runs/r1"
    method, path, headers, _ = sink.requests[0]
    assert (method, path) == ("POST", "/hook/very-secret-path")
    assert headers["Idempotency-Key"] == first["id"] == "id-failure"
    assert all(payload["text"].startswith("CronCord: ") for payload in sink.payloads())


async def test_a_webhook_gets_a_body_of_ones_own(sinks):
    body = '[{"labels": {"job": "{job}", "code": "{exit_code}"}, "n": 1, "text": "{output}"}, "{link}"]'
    with http_sink() as sink:
        told = delivery(excerpt='a "quoted" \\ {job}\n')
        await sinks.send(state(), channel("webhook", sink.url, body=body), told)
    assert sink.payloads() == [
        [
            {
                "labels": {"job": "<!channel> backup", "code": "3"},
                "n": 1,
                "text": 'a "quoted" \\ {job}',
            },
            "https://cron.example/runs/r1",
        ]
    ]


@pytest.mark.parametrize(
    ("status", "reached"), [(400, True), (302, True), (410, True), (429, False), (500, False)]
)
async def test_a_webhook_rejection_is_quoted_without_its_url(sinks, status, reached):
    with http_sink() as sink:
        sink.status, sink.headers = status, {"Location": "/elsewhere"}
        sink.body = f"no to {sink.url}\x07 ".encode() + b"x" * 1_000_000
        told = await refused(sinks.send(state(), channel("webhook", sink.url), delivery()))
    assert len(sink.requests) == 1, "redirects are not followed"
    assert told == (
        f"127.0.0.1 responded with HTTP {status}: {('no to *** ' + ' ' + 'x' * 100)[:100]}",
        reached,
    )
    assert "secret" not in told[0]


async def test_an_unreachable_webhook_does_not_reveal_its_url(sinks):
    with http_sink() as sink:
        url = sink.url
    words, reached = await refused(sinks.send(state(), channel("webhook", url), delivery()))
    assert words == "127.0.0.1 cannot be reached: Connection refused"
    assert not reached


async def test_a_webhook_that_never_answers_is_given_up(sinks, monkeypatch):
    monkeypatch.setattr(webhook, "TIMEOUT_SECONDS", 0.2)
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        url = f"http://127.0.0.1:{silent.getsockname()[1]}/secret"
        words, reached = await refused(sinks.send(state(), channel("webhook", url), delivery()))
    assert "did not respond" in words
    assert not reached


async def test_a_webhook_with_an_untrusted_certificate_gets_nothing(sinks, tmp_path):
    files = write_files(tmp_path)
    with http_sink() as sink:
        sink.server.socket = server_tls(files.cert, files.key).wrap_socket(
            sink.server.socket, server_side=True, do_handshake_on_connect=False
        )
        url = sink.url.replace("http:", "https:")
        words, _ = await refused(sinks.send(state(), channel("webhook", url), delivery()))
    assert "certificate" in words
    assert sink.requests == []


async def test_an_https_url_that_speaks_no_tls_is_reported_as_such(sinks):
    with http_sink() as sink:
        url = sink.url.replace("http:", "https:")
        words, _ = await refused(sinks.send(state(), channel("webhook", url), delivery()))
    assert "TLS handshake failed: the other side does not use TLS" in words


async def test_a_url_encrypted_under_another_secret_is_reported_as_unreadable(sinks):
    sealed = SecretVault(b"another secret").seal(f"{CHANNEL_SEAL}ops", "http://127.0.0.1/")
    odd = msgspec.structs.replace(channel("webhook"), sealed=sealed)
    words, _ = await refused(sinks.send(state(), odd, delivery()))
    assert "save the channel again" in words


async def test_the_heartbeat_is_a_request_to_its_url(sinks):
    agreed = state()
    with http_sink() as sink:
        sealed = VAULT.seal(HEARTBEAT_SEAL, sink.url)
        rule = NotifySettings(heartbeat=Heartbeat(shown="x", sealed=sealed))
        agreed.notify_settings[NOTIFY_KEY] = rule
        await sinks.beat(agreed)
        sink.status = 500
        assert (await refused(sinks.beat(agreed)))[0].startswith(
            "127.0.0.1 responded with HTTP 500"
        )
    assert [method for method, *_ in sink.requests] == ["GET", "GET"]


# Mail


async def test_mail_gets_each_kind(sinks):
    with smtp_sink() as sink:
        agreed = state(sink.port, security="none")
        to = channel("email", to=("ops@example.com", "ada@example.com"))
        for kind in KINDS:
            await sinks.send(agreed, to, delivery(kind))
    assert [mail["X-CronCord-Event"] for _, _, mail in sink.mails] == list(KINDS)
    sender, receivers, first = sink.mails[0]
    assert sender == "cron@example.com"
    assert receivers == ["ops@example.com", "ada@example.com"]
    assert first["Subject"] == (
        "CronCord: <!channel> backup failed (exit code 3), 2 times in a row"
    )
    assert first["Message-ID"] == "<id-failure@c1.croncord.invalid>"
    assert "no space left" in first.get_content()
    assert "https://cron.example/runs/r1" in first.get_content()


async def test_a_domain_beyond_ascii_is_written_so_that_every_server_takes_it(sinks):
    with smtp_sink() as sink:
        sink.refuse_one = {"gone@xn--mller-kva.example": "550 user unknown"}
        agreed = state(sink.port, security="none")
        to = channel("email", to=("ops@Müller.example", "gone@müller.example", "a@b.example"))
        receipt = await sinks.send(agreed, to, delivery())
    assert receipt.refused == "rejected for gone@müller.example: 550 user unknown"
    assert sink.mails[0][1] == ["ops@xn--mller-kva.example", "a@b.example"]
    assert "ops@xn--mller-kva.example" in sink.mails[0][2]["To"]


@pytest.mark.parametrize("password", [PASSWORD, "Sesam öffne dich 芝麻"])
async def test_mail_is_encrypted_and_signed_in_for_when_the_server_is_trusted(
    sinks, tmp_path, monkeypatch, password
):
    files = write_files(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    sealed = VAULT.seal(SMTP_SEAL, password)
    with smtp_sink(tls=server_tls(files.cert, files.key)) as sink:
        agreed = state(sink.port, username="cron", sealed=sealed)
        await sinks.send(agreed, channel("email", to=("ops@example.com",)), delivery())
    assert sink.logins == [("cron", password)]
    assert sink.was_encrypted == [True]


async def test_mail_is_not_given_to_a_server_that_is_not_trusted(sinks, tmp_path):
    files = write_files(tmp_path)
    sealed = VAULT.seal(SMTP_SEAL, PASSWORD)
    with smtp_sink(tls=server_tls(files.cert, files.key)) as sink:
        agreed = state(sink.port, username="cron", sealed=sealed)
        to = channel("email", to=("ops@example.com",))
        words, reached = await refused(sinks.send(agreed, to, delivery()))
    assert "certificate" in words
    assert not reached
    assert (sink.logins, sink.mails) == ([], [])


async def test_mail_is_not_sent_in_the_clear_when_encryption_is_required(sinks):
    with smtp_sink() as sink:
        to = channel("email", to=("ops@example.com",))
        await refused(sinks.send(state(sink.port), to, delivery()))
    assert sink.mails == []


async def test_a_receiver_that_the_server_does_not_know_is_reported(sinks):
    with smtp_sink() as sink:
        sink.refuse = "550 no such user"
        to = channel("email", to=("nobody@example.com",))
        told = await refused(sinks.send(state(sink.port, security="none"), to, delivery()))
    assert told == ("127.0.0.1 rejected nobody@example.com: 550 no such user", True)


async def test_one_closed_mailbox_repeats_nothing_to_the_others(sinks):
    everybody = ("ops@example.com", "gone@example.com", "grey@example.com")
    with smtp_sink() as sink:
        sink.refuse_one = {everybody[1]: "550 user unknown", everybody[2]: "450 greylisted"}
        agreed, to = state(sink.port, security="none"), channel("email", to=everybody)
        with pytest.raises(DeliveryError, match=r"grey@example\.com: 450 greylisted") as caught:
            await sinks.send(agreed, to, delivery())
        assert caught.value.refused == "rejected for gone@example.com: 550 user unknown"
        again = msgspec.structs.replace(delivery(), left=caught.value.left)
        sink.refuse_one = {}
        assert not (await sinks.send(agreed, to, again)).refused
        assert [receivers for _, receivers, _ in sink.mails] == [
            ["ops@example.com"],
            [everybody[2]],
        ]
        sink.refuse_one = {everybody[2]: "550 user unknown"}
        assert "550 user unknown" in (await sinks.send(agreed, to, again)).refused
        assert not (await sinks.send(agreed, channel("email", to=everybody[:2]), again)).refused


async def test_a_mail_server_is_greeted_with_a_full_name_or_an_address(sinks):
    with smtp_sink() as sink:
        to = channel("email", to=("ops@example.com",))
        await sinks.send(state(sink.port, security="none"), to, delivery())
    assert "." in sink.greeted_by


async def test_chats_and_mails_get_logs_in_readable_form(sinks):
    output = "\x1b[31mred\x1b[0m 10%\r50%\r100% done\r\n@channel and @HERE, ada@here.example\x07"
    with http_sink() as sink:
        await sinks.send(state(), channel("webhook", sink.url), delivery(excerpt=output))
    (payload,) = sink.payloads()
    assert payload["text"].endswith(
        "\n100% done\n@\u200bchannel and @\u200bHERE, ada@\u200bhere.example\u2407"
    )
    assert payload["run"]["excerpt"] == output


async def test_a_webhook_says_how_long_it_wants_to_be_left_alone(sinks):
    with http_sink() as sink:
        for status, said, wait in [(429, "30", 30), (503, "soon", None), (400, "30", None)]:
            sink.status, sink.headers = status, {"Retry-After": said}
            with pytest.raises(DeliveryError) as caught:
                await sinks.send(state(), channel("webhook", sink.url), delivery())
            assert caught.value.wait_seconds == wait


async def test_a_server_that_never_answers_is_given_up(sinks, monkeypatch):
    monkeypatch.setattr(mail, "FIRST_GREETING_SECONDS", 0.2)
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        to = channel("email", to=("ops@example.com",))
        agreed = state(silent.getsockname()[1], security="none")
        _, reached = await refused(sinks.send(agreed, to, delivery()))
    assert not reached


async def test_without_a_server_no_mail_is_sent(sinks):
    to = channel("email", to=("ops@example.com",))
    assert "no SMTP server" in (await refused(sinks.send(ClusterState(), to, delivery())))[0]


# Commands


def program(path, text):
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


async def test_a_command_gets_each_kind_on_its_standard_input(tmp_path):
    took = tmp_path / "took"
    path = program(tmp_path / "page", f'(cat /dev/stdin; echo "|$CRONCORD_EVENT") >> {took}')
    sinks = Senders(node="n1", vault=VAULT, commands={"page": path})
    for kind in KINDS:
        await sinks.send(state(), channel("command", command="page"), delivery(kind))
    lines = [line.rpartition("|") for line in took.read_text().splitlines()]
    assert [(json.loads(body)["event"], event) for body, _, event in lines] == [
        (kind, kind) for kind in KINDS
    ]


async def test_only_commands_that_the_node_allows_are_run(sinks):
    told = await refused(sinks.send(state(), channel("command", command="/bin/sh"), delivery()))
    assert told == (
        "n1 does not allow the command /bin/sh; start the node with --notify-command",
        False,
    )


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("echo oh no >&2; exit 3", "page: exit code 3: oh no"),
        ("kill -9 $$", "page: signal 9"),
        ("sleep 2 & exit 4", "page: exit code 4"),
        ("exec sleep 600", "page did not finish within 0 s"),
    ],
)
async def test_a_command_that_fails_or_hangs_is_reported(tmp_path, monkeypatch, text, told):
    monkeypatch.setattr(command, "TIMEOUT_SECONDS", 0.3 if "exec" in text else 30)
    path = program(tmp_path / "page", text)
    sinks = Senders(node="n1", vault=VAULT, commands={"page": path})
    assert (await refused(sinks.send(state(), channel("command", command="page"), delivery())))[
        0
    ] == told


@pytest.mark.parametrize(
    "name",
    [
        "=?utf-8?q?a=0ABcc:_eve@example.org=0AX:?=",
        "Zoë =?utf-8?b?CkJjYzogZXZlQGV4YW1wbGUub3Jn?= " + "long " * 20 + "name",
        "plain " * 20 + "name",
        "x" * 128,
    ],
)
async def test_job_name_stays_text_in_the_subject(sinks, name):
    with smtp_sink() as sink:
        email = channel("email", to=("ops@example.com",))
        await sinks.send(state(sink.port, security="none"), email, delivery("success", job=name))
    ((_, _, message),) = sink.mails
    assert message["Subject"] == f"CronCord: {name} succeeded"
    assert "Bcc" not in message


async def test_email_address_with_an_encoded_word_is_refused(sinks):
    with smtp_sink() as sink:
        email = channel("email", to=("=?utf-8?q?a=0ABcc:?=@example.com",))
        with pytest.raises(DeliveryError, match="must not contain an encoded word"):
            await sinks.send(state(sink.port, security="none"), email, delivery())
    assert not sink.mails


async def test_existing_channels_reach_only_allowed_hosts():
    def senders(host):
        policy = SecurityPolicy(notify_allowed_hosts=(host,))
        return Senders(node="n1", vault=VAULT, commands={}, policy=policy)

    restricted = senders("*.example.com")
    with http_sink() as http, smtp_sink() as smtp:
        settings = state(smtp.port, security="none")
        for target in (
            channel("webhook", http.url),
            channel("slack", json.dumps({"url": http.url, "key": ""})),
            channel("email", to=("ops@example.com",)),
        ):
            with pytest.raises(DeliveryError, match=r"127\.0\.0\.1 is not allowed"):
                await restricted.send(settings, target, delivery())
        assert not http.requests
        assert not smtp.mails
        await senders("127.0.0.1").send(settings, channel("webhook", http.url), delivery())
        assert len(http.requests) == 1
