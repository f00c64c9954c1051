"""Business calendars in the API, the CLI and the pages. 1 March 2100 is a Monday."""

import json

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.features.calendars.operations import CalendarQuery
from croncord.service import Caller

pytestmark = pytest.mark.usefixtures("fixed_date")

PATH = "/api/v1/calendars/holidays"
PREVIEW = "/api/v1/schedule/preview?expr=0+9+3B+*+*&after=2100-03-01T00:00:00Z&n=1"
JOB = {
    "schedule": "0 9 3B * *",
    "start_at": "2100-03-01T00:00:00Z",
    "business_days": {"calendars": ["holidays"]},
}


async def payroll(backend, **fields):
    await backend.put_calendar("holidays", {"dates": ["2100-03-01"]})
    return await backend.job("payroll", **JOB | fields)


async def test_response_lists_what_moved(api):
    assert (await payroll(api.backend)).next_run == "2100-03-04T09:00:00.000Z"
    saved = await (await api.ask("PUT", PATH, json={"dates": ["12-25"]})).json()
    times = {"before": "2100-03-04T09:00:00.000Z", "after": "2100-03-03T09:00:00.000Z"}
    assert saved["moved"] == [{"job": "payroll", "is_misfire": False, **times}]
    assert (saved["jobs"], saved["needs_dates"]) == (["payroll"], False)
    assert (await api.get("/api/v1/jobs/payroll"))["next_run"] == times["after"]
    status, problem = await api.problem("DELETE", PATH)
    assert (status, "payroll" in problem["detail"]) == (409, True)


async def test_hidden_jobs_are_not_listed(backend):
    await payroll(backend)
    await backend.put_calendar("holidays", {"dates": ["2000-01-01"]})
    limited = Caller(
        "user:kim", "viewer", "127.0.0.1", grants=(Grant(tags=("web",), role="viewer"),)
    )
    shown = await backend.calendars.get(limited, CalendarQuery(calendar="holidays"))
    assert (shown.jobs, shown.moved, shown.needs_dates) == ([], [], False)


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"business_days": {"week": "workdays"}}, "business_days.week"),
        ({"business_days": {"week": ""}}, "business_days.week"),
        ({"business_days": {"calendars": ["none"]}}, "business_days.calendars"),
        ({"business_days": {"week": "SUN-THU"}, "schedule": "0 9 B * FRI"}, "schedule"),
    ],
)
async def test_invalid_business_days_are_refused(api, fields, field):
    body = {"name": "a", "script": "true", **fields}
    _, problem = await api.problem("POST", "/api/v1/jobs", json=body)
    assert [it["field"] for it in problem["errors"]] == [field]


async def test_preview_counts_business_days(api):
    await payroll(api.backend)
    for query, day in {
        "": "03",
        "&business_week=WED-SUN": "05",
        "&business_calendar=holidays": "04",
        "&business_calendar=holidays&closed=2100-03-02,2100-03-03": "08",
    }.items():
        assert (await api.get(PREVIEW + query))["times"] == [f"2100-03-{day}T09:00:00.000Z"]
    for name in ("business_week", "business_calendar", "closed"):
        _, problem = await api.problem("GET", f"{PREVIEW}&{name}=wrong")
        assert [it["field"] for it in problem["errors"]] == [name]


@pytest.mark.parametrize(
    ("days", "words"),
    [
        ("3B * *", "is for business day 3 of March 2100."),
        ("1 * * roll next", "by roll next (it is a holiday in calendar holidays)."),
        ("1 * * shift +2", "The run for Mon 2100-03-01 is moved to 2100-03-03 09:00"),
    ],
)
async def test_why_explains_the_day(api, days, words):
    await payroll(api.backend, schedule=f"0 9 {days}")
    why = await api.get("/api/v1/jobs/payroll/why?at=2100-03-01T09:00")
    closed, moved = (it["text"] for it in why["sentences"] if it["rule"] == "business_days")
    assert closed == "Mon 2100-03-01 is not a business day: it is a holiday in calendar holidays."
    assert words in moved


async def test_pages_show_moves_and_missing_dates(page_client):
    await payroll(page_client.backend)
    await page_client.backend.put_calendar("holidays", {"dates": ["2000-01-01"]})
    await page_client.sign_in()
    assert "Runs moved by the last change" in await page_client.text("/calendar/holidays")
    assert "no date in the next twelve months" in await page_client.text("/jobs/payroll")
    await page_client.backend.put_calendar("holidays", {"weekdays": ["sat"]})
    query = "schedule=0+9+B+*+*&business_days.week=SAT-SUN&business_days.calendars=holidays"
    preview = await page_client.text(f"/jobs/preview?{query}")
    assert [name for name in ("Sat ", "Sun ", "Mon ") if name in preview] == ["Sun "]


def test_commands_preview_list_moves_and_warn(croncord, tmp_path):
    def first(*options):
        command = ("schedule", "preview", "0 9 3B * *", "--after", "2100-03-01", "--json")
        return json.loads(croncord(*command, *options)[1])["times"][0][:10]

    croncord("calendar", "set", "holidays", "--date", "2100-03-01")
    assert first("--closed", "2100-03-02", "--business-week", "TUE-SAT") == "2100-03-05"
    assert first("--closed", "2100-03-02", "--business-calendar", "holidays") == "2100-03-05"
    script = tmp_path / "pay.sh"
    script.write_text("true\n")
    status, _, err = croncord(
        "job", "create", "payroll", "--schedule", "0 9 3B * *", "--script", str(script),
        "--start-at", JOB["start_at"], "--business-calendar", "holidays",
    )  # fmt: skip
    assert status == 0, err
    out = croncord("calendar", "set", "holidays", "--date", "2000-01-01")[1]
    assert "payroll: from 2100-03-04T09:00:00.000Z to 2100-03-03T09:00:00.000Z" in out
    assert "business calendar holidays has no date" in croncord("doctor")[1]
