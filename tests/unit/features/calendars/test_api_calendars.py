import io
import json

import pytest

HOLIDAYS = {"dates": ["12-25", "2027-01-01"], "timezone": "Europe/Berlin"}
ICS = """BEGIN:VCALENDAR
BEGIN:VEVENT
DTSTART;VALUE=DATE:20200704
RRULE:FREQ=YEARLY
END:VEVENT
END:VCALENDAR
"""
PATH = "/api/v1/calendars/holidays"


async def put(api, body=HOLIDAYS, **options):
    return await api.ask("PUT", PATH, json=body, **options)


async def test_a_calendar_is_created_shown_used_and_deleted(api):
    answer = await put(api, role="operator")
    assert answer.status == 200, await answer.text()
    await api.backend.job(calendars=["holidays"])
    shown = await api.get(PATH, role="viewer")
    assert (shown["dates"], shown["jobs"]) == (["12-25", "2027-01-01"], ["backup"])
    assert [c["name"] for c in (await api.get("/api/v1/calendars"))["items"]] == ["holidays"]
    status, problem = await api.problem("DELETE", PATH)
    assert (status, "backup" in problem["detail"]) == (409, True)
    await api.ask("DELETE", "/api/v1/jobs/backup")
    assert (await api.ask("DELETE", PATH)).status == 204
    assert (await api.problem("GET", PATH))[0] == 404


async def test_what_is_shown_can_be_sent_back(api):
    await put(api)
    shown = await api.get(PATH)
    assert (await put(api, shown)).status == 200


async def test_only_operators_change_calendars(api):
    assert (await put(api, role="viewer")).status == 403


async def test_wrong_fields_are_named(api):
    fields = {"dates": ["2026-02-30"], "times": ["late"], "colour": "red"}
    assert set(await api.wrong_fields("PUT", PATH, json=fields)) == {"times", "colour"}
    assert await api.wrong_fields("PUT", PATH, json={"dates": ["2026-02-30"]}) == ["dates"]
    fields = {"name": "job", "script": "true", "calendars": ["nope"]}
    assert await api.wrong_fields("POST", "/api/v1/jobs", json=fields) == ["calendars"]


@pytest.mark.heavy
async def test_an_icalendar_file_is_imported_with_its_recurring_events(api):
    body = {"text": ICS, "kind": "allowed", "timezone": "UTC"}
    answer = await api.ask("POST", PATH + "/import", json=body)
    assert answer.status == 200, await answer.text()
    calendar = await answer.json()
    assert calendar["kind"] == "allowed"
    assert 5 <= len(calendar["periods"]) <= 7
    assert await api.wrong_fields("POST", PATH + "/import", json={"text": "nope"}) == ["text"]
    body = {"text": ICS, "timezone": "Mars/Olympus"}
    assert await api.wrong_fields("POST", PATH + "/import", json=body) == ["timezone"]


@pytest.mark.full
@pytest.mark.heavy
async def test_a_large_file_is_read(api):
    past = "BEGIN:VEVENT\nDTSTART:20200101T080000Z\nDURATION:PT1H\nDESCRIPTION:{}\nEND:VEVENT\n"
    text = ICS.replace("BEGIN:VEVENT", past.format("x" * 1000) * 3000 + "BEGIN:VEVENT", 1)
    body = io.BytesIO(json.dumps({"text": text}).encode())
    headers = {"Content-Type": "application/json"}
    answer = await api.ask("POST", PATH + "/import", data=body, headers=headers)
    assert answer.status == 200, await answer.text()


async def test_whole_days_follow_the_time_zone_and_other_periods_stay(api):
    def period(start, end):
        return {"start": f"2027-{start}:00:00.000Z", "end": f"2027-{end}:00:00.000Z"}

    meeting = period("06-01T00", "06-01T09")
    # Santiago skips the midnight of 5 September.
    in_utc = [period("09-05T00", "09-06T00"), period("12-24T00", "12-27T00"), meeting]
    in_santiago = [period("09-05T04", "09-06T03"), period("12-24T03", "12-27T03"), meeting]
    added = period("07-01T00", "07-02T00")
    await put(api, {"periods": in_utc})
    await put(api, {"periods": [*in_utc, added], "timezone": "America/Santiago"})
    shown = await api.get(PATH)
    assert shown["periods"] == [*in_santiago, added]
    await put(api, shown | {"timezone": "UTC"})
    assert (await api.get(PATH))["periods"] == [*in_utc, added]
