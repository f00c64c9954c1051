"""Calendars as people without scripts make them and look at them."""

import io
import re

import aiohttp
import pytest

from tests.support.backend.services import ADMIN
from tests.support.servers.notification_sinks import http_sink
from tests.support.web.page_client import check_html, open_pages, refused

FIELDS = {
    "name": "year's end",
    "kind": "blackout",
    "timezone": "UTC",
    "dates": "12-25\n2026-12-28/2026-12-31",
}
FILE = (
    "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;VALUE=DATE:20200704\nRRULE:FREQ=YEARLY\n"
    "END:VEVENT\nEND:VCALENDAR\n"
)


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("operator")
        yield page_client


async def look(page_client, path):
    page = await page_client.text(path)
    check_html(page)
    return page


async def saved(page_client, answer):
    assert answer.status == 303, await answer.text()
    return await look(page_client, answer.headers["Location"])


async def test_a_calendar_is_made_looked_at_changed_and_deleted(page_client):
    assert "No calendars yet" in await look(page_client, "/calendars")
    await look(page_client, "/calendars/new")
    page = await saved(page_client, await page_client.post("/calendars/new", FIELDS))
    assert "Jobs that use this calendar do not run at these times." in page
    here = "/calendar/year%27s%20end"
    page = await look(page_client, f"{here}?month=2026-12")
    assert (page.count("all day"), page.count('class="hit"')) == (5, 5)
    assert "January 2027" in await look(page_client, f"{here}?month=2027-01")
    assert "12-25" in await look(page_client, f"{here}/edit")
    changed = FIELDS | {"kind": "allowed", "times": "09:00-17:00, 22:00-02:00"}
    page = await saved(page_client, await page_client.post(f"{here}/edit", changed))
    assert "Jobs that use this calendar run only at these times." in page
    assert "00:00 – 02:00" in await look(page_client, f"{here}?month=2027-01")
    await page_client.backend.job(calendars=["year's end"])
    await refused(await page_client.post(f"{here}/delete"), 409)
    await page_client.backend.services.jobs.patch(ADMIN, "backup", {"calendars": []})
    page = await saved(page_client, await page_client.post(f"{here}/delete"))
    assert "Calendar year&#39;s end deleted." in page


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        ({"dates": "soon"}, "must be a date such as"),
        ({"timezone": "Mars/Olympus"}, "is not a valid time zone"),
        ({"name": "office"}, "a calendar with this name already exists"),
        ({"name": ""}, "is empty"),
    ],
)
async def test_what_is_wrong_is_reported_and_what_was_typed_is_kept(page_client, wrong, words):
    await page_client.backend.put_calendar("office", {"weekdays": ["mon"]})
    typed = FIELDS | {"description": "Nobody is here", "weekdays": "sun"} | wrong
    page = await refused(await page_client.post("/calendars/new", typed))
    assert words in page
    assert 'value="Nobody is here"' in page
    assert 'value="sun" checked' in page
    assert set(page_client.backend.replica.state.calendars) == {"office"}


async def send_file(page_client, data, fields):
    form = aiohttp.FormData(fields | {"csrf_token": page_client.csrf})
    form.add_field("file", io.BytesIO(data), filename="a.ics")
    return await page_client.client.post("/calendars/new", data=form, allow_redirects=False)


@pytest.mark.full
@pytest.mark.heavy
async def test_a_calendar_comes_from_a_file_and_keeps_its_periods(page_client):
    state = page_client.backend.replica.state
    typed = {"name": "summer", "kind": "blackout", "timezone": "UTC"}
    page = await refused(await send_file(page_client, b"<html>", typed))
    assert "line 1: a calendar must begin with BEGIN:VCALENDAR" in page
    page = await refused(await send_file(page_client, b" " * (3 * 2**20), typed))
    assert (
        "a.ics is larger than 2 MiB; use `croncord calendar import` for files up to 16 MiB" in page
    )
    assert 'value="summer"' in page
    page = await saved(page_client, await send_file(page_client, FILE.encode(), typed))
    assert 'class="hit"' in page
    page = await look(page_client, "/calendar/summer/edit")
    assert "This calendar has 6 periods from a calendar file." in page
    await saved(
        page_client, await page_client.post("/calendar/summer/edit", typed | {"dates": "12-25"})
    )
    spec = state.calendars["summer"].spec
    assert (len(spec.periods), spec.dates) == (6, ("12-25",))
    page = await refused(
        await page_client.post("/calendar/summer/edit", typed | {"forget": "true"})
    )
    assert "a calendar needs at least one of dates, weekdays, times or periods" in page
    typed |= {"dates": "12-25", "forget": "true"}
    await saved(page_client, await page_client.post("/calendar/summer/edit", typed))
    assert state.calendars["summer"].spec.periods == ()


async def test_a_calendar_is_read_from_a_url(page_client):
    assert "f-value" not in await look(page_client, "/calendars/new")
    await page_client.sign_in("admin")
    assert "f-value" in await look(page_client, "/calendars/new")
    typed = {"name": "summer", "kind": "blackout", "timezone": "UTC"}
    with http_sink() as server:
        server.body = FILE.encode()
        answer = await page_client.post("/calendars/new", typed | {"value": server.url})
        page = await saved(page_client, answer)
    assert "fetched hourly, last fetched" in page
    assert "secret-path" not in page + await look(page_client, "/calendars")
    page = await saved(page_client, await page_client.post("/calendar/summer/edit", typed))
    assert "fetched hourly, last fetched" in page


async def test_viewers_look_and_change_nothing(backend):
    await backend.put_calendar("office", {"weekdays": ["mon"]})
    async with open_pages(backend) as page_client:
        await page_client.sign_in("viewer")
        pages = await look(page_client, "/calendars") + await look(page_client, "/calendar/office")
        assert "New calendar" not in pages
        assert "/edit" not in pages
        assert (await page_client.post("/calendar/office/edit", {"dates": "12-25"})).status == 403
        assert (await page_client.post("/calendars/new", FIELDS)).status == 403


async def test_what_would_come_of_a_file_is_shown_first_and_saved_without_choosing_it_again(
    page_client,
):
    typed = {"name": "summer", "kind": "blackout", "timezone": "UTC"}
    answer = await send_file(page_client, FILE.encode(), typed | {"then": "look"})
    page = await answer.text()
    check_html(page)
    assert answer.status == 200
    assert re.search(r"<dt>\w+ 4 Jul \d{4}</dt><dd>all day</dd>", page)
    assert not page_client.backend.replica.state.calendars
    typed["periods"] = re.search('name="periods" value="([^"]+)"', page)[1]
    await saved(page_client, await page_client.post("/calendars/new", typed))
    assert len(page_client.backend.replica.state.calendars["summer"].spec.periods) == 6
    looked = typed | {"then": "look", "periods": "", "dates": "12-25", "forget": "true"}
    page = await (await page_client.post("/calendar/summer/edit", looked)).text()
    assert ("25 Dec" in page, "4 Jul" in page) == (True, False)
    await refused(
        await page_client.post("/calendars/new", looked | {"name": "b", "periods": "x/y"})
    )


async def test_holidays_follow_the_time_zone_after_a_preview_and_after_an_edit(page_client):
    def starts():
        periods = page_client.backend.replica.state.calendars["summer"].spec.periods
        return {f"{it.start:%m-%d %H:%M}" for it in periods}

    typed = {"name": "summer", "kind": "blackout", "timezone": "UTC"}
    page = await (await send_file(page_client, FILE.encode(), typed | {"then": "look"})).text()
    hidden = dict(re.findall(r'name="(periods\w*)" value="([^"]+)"', page))
    tokyo = typed | hidden | {"timezone": "Asia/Tokyo"}
    page = await (await page_client.post("/calendars/new", tokyo | {"then": "look"})).text()
    assert re.search(r"<dt>\w+ 4 Jul \d{4}</dt><dd>all day</dd>", page)
    await saved(page_client, await page_client.post("/calendars/new", tokyo))
    assert starts() == {"07-03 15:00"}
    lima = typed | {"timezone": "America/Lima"}
    page = await (await page_client.post("/calendar/summer/edit", lima | {"then": "look"})).text()
    assert re.search(r"<dt>\w+ 4 Jul \d{4}</dt><dd>all day</dd>", page)
    await saved(page_client, await page_client.post("/calendar/summer/edit", lima))
    assert starts() == {"07-04 05:00"}
