"""The schedule timeline: its rows, and the page that draws them."""

import re
from datetime import UTC, datetime, timedelta
from html import unescape

import pytest
from page_visitor import check_html
from past_runs import record_run
from sample_services import ADMIN

from croncord.domain.runs.lifecycle import Reason
from croncord.features.timeline.chart import axis
from croncord.features.timeline.operations import TimelineQuery
from croncord.features.timeline.service import JobTimelineService
from croncord.features.timeline.window import CELLS, Window

HOUR, MINUTE = timedelta(hours=1), timedelta(minutes=1)
PAST = datetime(2026, 1, 5, tzinfo=UTC)
FUTURE = datetime(2100, 1, 5, tzinfo=UTC)


async def rows(office, since, **query):
    service = office.services.get(JobTimelineService)
    return (await service.rows(ADMIN, TimelineQuery(since=since, **query))).items


def hours(intervals, since):
    return [((it.start - since) / HOUR, (it.end - since) / HOUR) for it in intervals]


def names(page):
    return re.findall(r'<th scope="row"><a [^>]+>([^<]+)', page)


async def test_planned_runs_have_the_usual_duration_and_avoid_blocked_times(office):
    await office.put_calendar("quiet", {"times": ["05:00-12:00"]})
    job = await office.job(schedule="0 */6 * * *", calendars=["quiet"])
    for day, minutes in enumerate((10, 30, 200)):
        record_run(office, job, PAST + 24 * day * HOUR, minutes=minutes)
    (row,) = await rows(office, FUTURE)
    assert hours(row.planned, FUTURE) == [(0, 0.5), (12, 12.5), (18, 18.5)]
    assert hours(row.blocked, FUTURE) == [(5, 12)]
    assert (await rows(office, PAST))[0].planned == []


@pytest.mark.parametrize(
    ("day", "blocked"), [("2027-03-28", [(1, 2)]), ("2027-10-31", [(0.5, 1), (1.5, 3)])]
)
async def test_blocked_times_follow_clock_changes(office, day, blocked):
    await office.put_calendar("quiet", {"times": ["02:30-04:00"], "timezone": "Europe/Berlin"})
    await office.job(calendars=["quiet"])
    since = datetime.fromisoformat(f"{day}T00:00Z")
    (row,) = await rows(office, since, hours=12)
    assert hours(row.blocked, since) == blocked


def test_axis_shows_local_hours_across_a_clock_change():
    start = datetime(2027, 3, 27, 23, tzinfo=UTC)
    labels = axis(Window(start, start + 10 * HOUR), "Europe/Berlin", 3)
    assert labels == [(0, "Sun 28"), (200, "03:00"), (500, "06:00"), (800, "09:00")]


async def test_jobs_are_ordered_by_next_run_and_paused_jobs_plan_nothing(office):
    await office.job("a", schedule="0 1 * * *", paused=True)
    await office.job("b", schedule="0 3 * * *")
    await office.job("c", schedule="0 2 * * *")
    found = await rows(office, FUTURE)
    assert [(it.name, len(it.planned)) for it in found] == [("c", 1), ("b", 1), ("a", 0)]


async def test_band_of_a_frequent_job_keeps_a_single_failure(office):
    job = await office.job(schedule="@every 1s")
    ids = [
        record_run(office, job, PAST + n * MINUTE, "failed" if n == 25 else "succeeded")
        for n in range(120)
    ]
    (row,) = await rows(office, PAST)
    assert [it.state for it in row.runs] == ["succeeded", "failed", *["succeeded"] * 4]
    assert row.runs[1].id == ids[25]
    assert len((await rows(office, FUTURE, hours=168))[0].planned) == CELLS


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ("succeeded succeeded", "succeeded"),
        ("failed succeeded", "failed"),
        ("succeeded", "incomplete"),
    ],
)
async def test_every_node_job_succeeds_only_on_all_nodes(office, states, expected):
    job = await office.job()
    for number, state in enumerate(states.split()):
        record_run(office, job, PAST, state, target=f"n{number}", shard_count=2)
    assert [it.state for it in (await rows(office, PAST))[0].runs] == [expected]


async def test_page_links_a_run_that_started_before_the_range(visitor):
    run = record_run(visitor.office, await visitor.office.job(), PAST - HOUR, "failed", minutes=420)
    await visitor.sign_in()
    page = await visitor.text("/schedule?since=2026-01-05")
    check_html(page)
    assert re.search(
        rf'/runs/{run}" tabindex="-1"><title>[^<]+</title><path class="s-failed" d="M0 0h250"', page
    )
    assert run not in await visitor.text("/schedule?since=2026-01-06")


async def test_busiest_minute_links_to_pages_of_exactly_its_jobs(visitor):
    due = visitor.office.clock.now() + 3 * HOUR
    expected = [f"job-{n:02}" for n in range(42)]
    for name in expected:
        await visitor.office.job(name, schedule=f"0 {due.hour} * * *")
    await visitor.office.job("other", schedule=f"1 {due.hour} * * *")
    await visitor.sign_in()
    link = re.search(r'href="([^"]+)">and 36 more', await visitor.text("/day"))[1]
    first = await visitor.text(link)
    second = await visitor.text(unescape(re.search(r'rel="next" href="([^"]+)"', first)[1]))
    assert names(first) + names(second) == expected
    assert names(await visitor.text("/schedule?q=OTH")) == ["other"]


async def test_page_full_of_runs_stays_small(visitor):
    for number in range(40):
        job = await visitor.office.job(f"billing-export-customer-accounts-{number}")
        for n in range(96):
            record_run(
                visitor.office, job, PAST + 15 * n * MINUTE, "succeeded" if n % 3 else "failed"
            )
    await visitor.sign_in()
    assert len(await visitor.text("/schedule?since=2026-01-05")) < 150_000


@pytest.mark.parametrize("query", ["span=year", "since=soon", "due=0001-01-01", "cursor=x"])
async def test_invalid_parameter_is_named(visitor, query):
    await visitor.sign_in()
    assert f"<span>{query.partition('=')[0]}: " in await visitor.text(f"/schedule?{query}", 422)


async def test_frequent_jobs_do_not_repeat_on_a_later_page(office, monkeypatch):
    for name in "ab":
        await office.job(name, schedule="* * * * *")
    service, now = office.services.get(JobTimelineService), office.clock.now()
    first = await service.rows(ADMIN, TimelineQuery(limit=1))
    monkeypatch.setattr(office.clock, "now", lambda: now + 5 * MINUTE)
    second = await rows(office, None, cursor=first.next_cursor)
    assert [it.name for it in first.items + second] == ["a", "b"]


@pytest.mark.parametrize(("sort", "expected"), [("next_run", "dacb"), ("last_run", "dcba")])
async def test_running_jobs_come_first(office, sort, expected):
    now = office.clock.now()
    await office.job("a", schedule="* * * * *")
    for name, age in (("b", 3), ("c", 2), ("d", 4)):
        record_run(office, await office.job(name, schedule="@manual"), now - age * HOUR)
    await office.launch((await office.run("d")).id)
    assert "".join(it.name for it in await rows(office, now - 8 * HOUR, sort=sort)) == expected


async def test_band_shows_a_run_that_has_hung_since_before_the_range(office, monkeypatch):
    job, since = await office.job(), office.clock.now() + HOUR
    run = await office.run()
    await office.launch(run.id)
    for n in range(101):
        record_run(office, job, since + n * MINUTE, "skipped", reason=Reason.OVERLAP)
    monkeypatch.setattr(office.clock, "now", lambda: since + 2 * HOUR)
    (row,) = await rows(office, since)
    assert row.runs_condensed
    assert (row.runs[0].id, row.runs[0].end) == (run.id, since + 2 * HOUR)


async def test_band_shows_a_failure_until_each_failed_run_has_been_rerun(office):
    job = await office.job()
    ids = [
        record_run(office, job, PAST + n * MINUTE, "failed" if n in (25, 26) else "succeeded")
        for n in range(120)
    ]
    for failed, remaining in ((ids[26], [ids[25]]), (ids[25], [])):
        rerun = await office.services.reruns.resume(ADMIN, failed)
        await office.launch(rerun.id)
        await office.finish(rerun.id, "succeeded")
        (row,) = await rows(office, PAST)
        assert [it.id for it in row.runs if it.state != "succeeded"] == remaining


async def test_order_by_last_run_needs_lookups_only_beyond_the_newest_runs(office, monkeypatch):
    ran = {"a": [], "b": [1], "c": [2], "d": [2], "e": [2], "f": [3, 5], "g": [4, 6], "h": [7]}
    for name, times in ran.items():
        job = await office.job(name)
        for hour in times:
            record_run(office, job, PAST + hour * HOUR)
    service, found, cursor = office.services.get(JobTimelineService), [], ""
    while cursor is not None:
        page = await service.rows(ADMIN, TimelineQuery(since=PAST, limit=2, cursor=cursor))
        found, cursor = found + page.items, page.next_cursor
    assert "".join(it.name for it in found) == "hgfcdeba"
    monkeypatch.delattr("croncord.features.timeline.results.Results.last")
    assert [it.name for it in await rows(office, PAST, limit=2)] == ["h", "g"]
