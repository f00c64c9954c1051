"""Calendars that are read from an address, over a server on loopback."""

import gzip
from datetime import timedelta

import pytest

from croncord.domain.fields import write_fields
from croncord.domain.notifications.model import NotifySettings
from croncord.domain.notifications.text import headline
from croncord.errors import Forbidden, Invalid
from croncord.features.calendars import feeds as calendar_feeds
from croncord.features.notifications.operations import ChannelDefinition
from croncord.node.vault import SecretVault
from croncord.state.notifications.channels import SetNotifySettings
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.heavy

FREEZE = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;VALUE=DATE:{}0101\nEND:VEVENT\nEND:VCALENDAR\n"


@pytest.fixture
def server(backend):
    """Serve a calendar with one day, next year."""
    with http_sink() as sink:
        sink.year = backend.clock.now().year + 1
        sink.body = FREEZE.format(sink.year).encode()
        yield sink


async def follow(backend, url, **more):
    return await backend.calendars.import_url(ADMIN, "freeze", url, more)


def held(backend):
    return backend.replica.state.calendars["freeze"]


async def look_later(backend, monkeypatch, hours=1):
    """Have the leader look when that time has passed."""
    then = backend.calendar_feeds._state_client.now() + timedelta(hours=hours)
    client = backend.calendar_feeds._state_client
    monkeypatch.setattr(client, "now", lambda: then)
    await backend.calendar_feeds.run_once()


@pytest.mark.full
async def test_a_calendar_is_read_from_its_url_again_each_hour(backend, server, monkeypatch):
    shown = await follow(backend, server.url, timezone="Europe/Berlin")
    assert len(shown.periods) == 1
    assert shown.source.address == server.url.replace("hook/very-secret-path", "…")
    server.body = FREEZE.format(server.year + 1).encode()
    await look_later(backend, monkeypatch, hours=0.9)
    assert len(server.requests) == 1
    await look_later(backend, monkeypatch, hours=0.2)
    assert held(backend).spec.periods[0].end.year == server.year + 1
    await look_later(backend, monkeypatch, hours=0.2)
    assert len(server.requests) == 2


@pytest.mark.full
@pytest.mark.parametrize(
    ("status", "body", "words"),
    [
        (500, b"", "responded with HTTP 500"),
        (302, b"", "redirect (HTTP 302)"),
        (200, b"<html>", "line 1: a calendar must begin with BEGIN:VCALENDAR"),
        (200, FREEZE.encode()[:50], "the file is truncated"),
    ],
)
async def test_the_last_good_copy_is_used_and_an_alert_is_sent(
    backend, server, monkeypatch, status, body, words
):
    client = backend.calendar_feeds._state_client
    await backend.notification_service.put_channel(
        ADMIN,
        ChannelDefinition(channel="chat", body={"kind": "webhook", "url": "http://127.0.0.1:1/"}),
    )
    settings = NotifySettings(channels=("chat",))
    await client.propose(lambda at: SetNotifySettings(at=at, settings=settings))
    await follow(backend, server.url)
    good, before = (server.status, server.body), held(backend).spec
    server.status, server.body = status, body
    told = backend.replica.state.deliveries
    await look_later(backend, monkeypatch)
    assert (held(backend).spec, len(told)) == (before, 0)
    for _ in range(3):
        await look_later(backend, monkeypatch)
    assert words in held(backend).source.error
    (notification,) = (delivery.notice for delivery in told.values())
    assert headline(notification) == "the calendar freeze cannot be fetched from its URL"
    assert words in notification.detail
    server.status, server.body = good
    await look_later(backend, monkeypatch)
    assert held(backend).source.error == ""
    assert [headline(it.notice) for it in told.values()][1:] == [
        "the calendar freeze can be fetched from its URL again"
    ]


async def test_a_feed_that_is_sent_back_is_still_read_and_an_omitted_one_is_not(backend, server):
    shown = await follow(backend, server.url)
    changed = await backend.put_calendar(
        "freeze", write_fields(shown) | {"description": "Year's end"}
    )
    assert changed.source.address == shown.source.address
    changed = await backend.put_calendar("freeze", write_fields(shown) | {"source": None})
    assert (changed.source, changed.periods) == (None, shown.periods)


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("holidays.ics", "must be an HTTP or HTTPS URL"),
        ("http://calendar.example.com/a.ics", "must start with https://"),
        ("ftp://127.0.0.1/a.ics", "must be an HTTP or HTTPS URL"),
    ],
)
async def test_a_feed_url_must_not_be_open_to_eavesdropping(backend, monkeypatch, url, words):
    monkeypatch.setattr(calendar_feeds, "call", None)
    with pytest.raises(Invalid, match=words):
        await follow(backend, url)


async def test_only_admins_decide_where_nodes_connect_to(backend, server):
    with pytest.raises(Forbidden):
        await backend.calendars.import_url(OPERATOR, "freeze", server.url, {})
    assert server.requests == []


async def test_a_large_answer_is_refused(backend, server, monkeypatch):
    monkeypatch.setattr(calendar_feeds, "BYTES_MAX", 50)
    with pytest.raises(Invalid, match="larger than"):
        await follow(backend, server.url)


async def test_a_compressed_calendar_is_limited_by_its_decompressed_size(
    backend, server, monkeypatch
):
    text = server.body.replace(b"END:VEVENT", b"SUMMARY:" + b"x" * 1000 + b"\nEND:VEVENT")
    server.headers, server.body = {"Content-Encoding": "gzip"}, gzip.compress(text)
    assert len((await follow(backend, server.url)).periods) == 1
    monkeypatch.setattr(calendar_feeds, "BYTES_MAX", len(text) - 1)
    with pytest.raises(Invalid, match="larger than"):
        await follow(backend, server.url)


@pytest.mark.parametrize(
    ("location", "advice"),
    [
        ("/owa/auth/errorfe.aspx?httpCode=500&msg=secret", "to an error or sign-in page"),
        ("https://sso.example.test/login?next=secret", "to an error or sign-in page"),
        ("https://new.example.test/secret/error-budget.ics", "specify the final URL"),
    ],
)
async def test_a_redirect_is_explained_by_its_target(backend, server, location, advice):
    server.status, server.headers = 302, {"Location": location}
    with pytest.raises(Invalid, match=advice) as raised:
        await follow(backend, server.url)
    assert "secret" not in str(raised.value)
    assert len(server.requests) == 1


async def test_a_lost_secret_is_reported(backend, server, monkeypatch):
    await follow(backend, server.url)
    feeds = backend.calendar_feeds
    monkeypatch.setattr(feeds, "_vault", SecretVault(b"another secret of the cluster"))
    await look_later(backend, monkeypatch)
    assert "the cluster secret has changed" in held(backend).source.error


@pytest.mark.full
async def test_refresh_moves_the_jobs_that_count_business_days(backend, server, monkeypatch):
    await follow(backend, server.url)
    job = await backend.job(
        schedule="0 9 1B 1 *",
        start_at=f"{server.year}-01-01T00:00:00Z",
        business_days={"week": "MON-SUN", "calendars": ["freeze"]},
    )
    server.body = FREEZE.format(server.year + 1).encode()
    await look_later(backend, monkeypatch, hours=1.1)
    (moved,) = held(backend).moved
    assert (moved.before.day, moved.after.day) == (2, 1)
    assert backend.replica.state.jobs[job.id].next_due == moved.after
