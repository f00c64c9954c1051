"""The notifier and a failing or slow SMTP server: no email is lost, and none is repeated often."""

import asyncio
from collections import Counter

import pytest

from croncord.domain.notifications.model import Channel, NotifySettings, Smtp
from croncord.features.notifications.alerts.quorum import QuorumAlarm
from croncord.features.notifications.channels import smtp
from croncord.features.notifications.channels.dispatch import Senders
from croncord.node.vault import SecretVault
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.notifications.deliveries import SendTest
from tests.support.backend.services import CLUSTER_SECRET
from tests.support.builders import NOON
from tests.support.servers.notification_sinks import smtp_sink
from tests.support.state.notifier_cluster import Seat
from tests.support.waiting import eventually

A, B, C = EVERYONE = ("a@example.com", "b@example.com", "c@example.com")
BUSY = "421 4.7.0 Try again later"
UNKNOWN = "550 user unknown"


@pytest.fixture
async def server(harness):
    """An SMTP server behind the default channel `ops`, and the real senders."""
    with smtp_sink() as sink:
        harness.sink.send = Senders(node="n1", vault=SecretVault(CLUSTER_SECRET), commands={}).send
        await put_channel(harness, "ops", EVERYONE)
        relay = Smtp(host="127.0.0.1", port=sink.port, security="none", sender="cron@example.com")
        settings = NotifySettings(channels=("ops",), smtp=relay)
        await harness.do(SetNotifySettings(at=NOON, settings=settings))
        yield sink


async def put_channel(harness, name, to):
    channel = Channel(name=name, kind="email", shown="", to=to, updated_at=NOON, updated_by="")
    await harness.do(PutChannel(at=NOON, channel=channel))


async def post(harness, channel="ops"):
    await harness.do(SendTest(at=NOON, delivery_id=channel, channel=channel))


async def advance_until(harness, check):
    async def advanced():
        await harness.clock.advance(60)
        return check()

    return await eventually(advanced)


async def deliver(harness):
    """Return the finished delivery of one notification."""
    harness.join("n1", leads=True)
    await post(harness)
    return await advance_until(harness, lambda: harness.state.delivered.get("ops"))


def copies(server):
    return Counter(to for _, recipients, _ in server.mails for to in recipients)


@pytest.mark.parametrize(
    ("step", "response"),
    [
        *(
            (step, it)
            for step in ("greeting", "EHLO", "MAIL", *EVERYONE, "DATA")
            for it in (BUSY, "")
        ),
        (".", BUSY),
    ],
)
async def test_interrupted_session_is_retried_for_every_recipient(harness, server, step, response):
    server.faults = {step: [response]}
    delivery = await deliver(harness)
    assert copies(server) == Counter(EVERYONE)
    assert (delivery.state, delivery.detail, delivery.unconfirmed) == ("delivered", "", 0)
    failed, succeeded = delivery.attempts
    assert (response or "closed the connection before") in failed.error
    assert succeeded.answer == "127.0.0.1 accepted the message"


@pytest.mark.parametrize("response", [BUSY, ""])
async def test_failed_quit_does_not_repeat_the_email(harness, server, response):
    server.faults = {"QUIT": [response]}
    assert (await deliver(harness)).tries == 1
    assert copies(server) == Counter(EVERYONE)


async def test_server_that_disconnects_after_an_unknown_recipient(harness, server):
    server.faults = {B: [UNKNOWN] * 100}
    delivery = await deliver(harness)
    assert copies(server) == {A: 1, C: 1}
    assert (delivery.state, delivery.detail) == ("delivered", f"rejected for {B}: {UNKNOWN}")


async def test_email_that_no_recipient_got_is_not_shown_as_delivered(harness, server):
    server.faults = {B: [BUSY]}
    server.refuse = UNKNOWN
    harness.join("n1", leads=True)
    await post(harness)
    await advance_until(harness, lambda: harness.state.deliveries["ops"].tries >= 2)
    assert not harness.state.delivered


async def test_lines_that_start_with_a_dot_arrive_unchanged(harness, server):
    harness.join("n1", leads=True)
    await harness.do(SendTest(at=NOON, by="a\n.\n..b", delivery_id="dots", channel="ops"))
    await eventually(lambda: harness.state.delivered)
    assert "a\r\n.\r\n..b" in server.mails[0][2].get_content()


async def test_confirmation_may_take_longer_than_other_steps(harness, server, monkeypatch):
    timeouts = []
    timeout = asyncio.timeout
    monkeypatch.setattr(asyncio, "timeout", lambda it: timeouts.append(it) or timeout(it))
    server.may_confirm.clear()
    harness.join("n1", leads=True)
    await post(harness)
    await eventually(lambda: harness.state.deliveries["ops"].sent_by == "node:n1")
    assert 600 in timeouts
    await harness.passes(540, step=60)
    server.may_confirm.set()
    delivery = await eventually(lambda: harness.state.delivered.get("ops"))
    assert (delivery.state, delivery.tries, delivery.sent_by) == ("delivered", 1, "")
    assert copies(server) == Counter(EVERYONE)


@pytest.mark.parametrize("cause", ["timed out after", "closed the connection"])
async def test_unconfirmed_email_is_sent_three_times_at_most(harness, server, monkeypatch, cause):
    if cause == "timed out after":
        monkeypatch.setattr(smtp, "CONFIRMATION_SECONDS", 0.01)
        server.may_confirm.clear()
    else:
        server.faults = {".": [""] * 100}
    delivery = await deliver(harness)
    await eventually(lambda: copies(server) == Counter(EVERYONE * 3))
    assert (delivery.state, delivery.tries) == ("dropped", 3)
    assert "sent 3 times without a confirmation" in delivery.detail
    assert all(cause in attempt.error for attempt in delivery.attempts)


async def test_deferred_recipient_outlasts_the_unconfirmed_copies_of_others(harness, server):
    server.faults = {".": [""] * 3}
    server.refuse_one = {C: "450 greylisted"}
    harness.join("n1", leads=True)
    await post(harness)
    await advance_until(harness, lambda: harness.state.deliveries["ops"].left)
    server.refuse_one = {}
    delivery = await advance_until(harness, lambda: harness.state.delivered.get("ops"))
    assert copies(server) == {A: 3, B: 3, C: 1}
    assert delivery.detail == f"not confirmed for {A}, {B}"


async def test_leader_changes_during_the_wait_count_as_unconfirmed_copies(harness, server):
    server.may_confirm.clear()
    await post(harness)
    for name in ("n1", "n2", "n3"):
        harness.join(name, leads=True)
        await advance_until(
            harness, lambda name=name: harness.state.deliveries["ops"].sent_by == f"node:{name}"
        )
        await harness.kill(name)  # returns although the server has not responded
    harness.join("n4", leads=True)
    delivery = await eventually(lambda: harness.state.delivered.get("ops"))
    await eventually(lambda: copies(server) == Counter(EVERYONE * 3))
    assert delivery.state == "dropped"
    assert "the leader changed while n3 waited" in delivery.attempts[-1].error


async def test_slow_server_does_not_make_channels_wait_for_each_other(harness, server):
    server.may_confirm.clear()
    harness.join("n1", leads=True)
    for number in range(5):
        await put_channel(harness, f"team{number}", (A,))
        await post(harness, f"team{number}")
    await eventually(lambda: copies(server) == {A: 5})
    assert not any(delivery.tries for delivery in harness.state.deliveries.values())


@pytest.fixture
async def quorum_lost(harness, tmp_path, server):
    seat = Seat(harness.replica, "n2")
    seat.has_quorum = False
    alarm = QuorumAlarm(
        name="n2",
        replica=seat,
        clock=harness.clock,
        send=harness.sink.send,
        file=tmp_path / "alert",
    )
    task = asyncio.create_task(alarm.run())
    yield seat
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_slow_server_does_not_delay_other_quorum_alerts(harness, server, quorum_lost):
    server.may_confirm.clear()
    await put_channel(harness, "team", ("team@example.com",))
    settings = NotifySettings(channels=("ops", "team"), smtp=harness.state.notify_rule.smtp)
    await harness.do(SetNotifySettings(at=NOON, settings=settings))
    await advance_until(harness, lambda: len(server.mails) == 2)
    assert copies(server) == Counter((*EVERYONE, "team@example.com"))


async def test_unconfirmed_quorum_alert_is_sent_three_times_at_most(harness, server, quorum_lost):
    def events():
        return [message["X-CronCord-Event"] for _, _, message in server.mails]

    server.faults = {".": [""] * 3}
    await advance_until(harness, events)
    quorum_lost.has_quorum = True
    await advance_until(harness, lambda: "quorum" in events())
    assert events() == ["no_quorum"] * 3 + ["quorum"]
