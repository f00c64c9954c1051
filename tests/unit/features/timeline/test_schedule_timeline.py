"""The schedule timeline: its rows, and the page that draws them."""

import re
from datetime import UTC, datetime, timedelta
from html import unescape

import pytest

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.runs.lifecycle import Reason
from croncord.features.timeline import plan
from croncord.features.timeline.chart import axis
from croncord.features.timeline.operations import TimelineQuery
from croncord.features.timeline.plan import Plan
from croncord.features.timeline.service import JobTimelineService
from croncord.features.timeline.window import CELLS, Window
from croncord.service.cache import Cache
from tests.support.backend.past_runs import record_run
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html

HOUR, MINUTE = timedelta(hours=1), timedelta(minutes=1)
PAST = datetime(2026, 1, 5, tzinfo=UTC)
FUTURE = datetime(2100, 1, 5, tzinfo=UTC)


async def rows(backend, since, **query):
    service = backend.services.get(JobTimelineService)
    return (await service.rows(ADMIN, TimelineQuery(since=since, **query))).items


def hours(intervals, since):
    return [((it.start - since) / HOUR, (it.end - since) / HOUR) for it in intervals]


def names(page):
    return re.findall(r'<th scope="row"><a [^>]+>([^<]+)', page)


@pytest.mark.usefixtures("fixed_date")
async def test_planned_runs_have_the_usual_duration_and_avoid_blocked_times(backend):
    await backend.put_calendar("quiet", {"times": ["05:00-12:00"]})
    job = await backend.job(schedule="0 */6 * * *", calendars=["quiet"])
    for day, minutes in enumerate((10, 30, 200)):
        record_run(backend, job, PAST + 24 * day * HOUR, minutes=minutes)
    (row,) = await rows(backend, FUTURE)
    assert hours(row.planned, FUTURE) == [(0, 0.5), (12, 12.5), (18, 18.5)]
    assert hours(row.blocked, FUTURE) == [(5, 12)]
    assert (await rows(backend, PAST))[0].planned == []


@pytest.mark.parametrize(
    ("day", "blocked"), [("2027-03-28", [(1, 2)]), ("2027-10-31", [(0.5, 1), (1.5, 3)])]
)
@pytest.mark.usefixtures("fixed_date")
async def test_blocked_times_follow_clock_changes(backend, day, blocked):
    await backend.put_calendar("quiet", {"times": ["02:30-04:00"], "timezone": "Europe/Berlin"})
    await backend.job(calendars=["quiet"])
    since = datetime.fromisoformat(f"{day}T00:00Z")
    (row,) = await rows(backend, since, hours=12)
    assert hours(row.blocked, since) == blocked


@pytest.mark.usefixtures("fixed_date")
def test_axis_shows_local_hours_across_a_clock_change():
    start = datetime(2027, 3, 27, 23, tzinfo=UTC)
    labels = axis(Window(start, start + 10 * HOUR), "Europe/Berlin", 3)
    assert labels == [(0, "Sun 28"), (200, "03:00"), (500, "06:00"), (800, "09:00")]


@pytest.mark.usefixtures("fixed_date")
async def test_jobs_are_ordered_by_next_run_and_paused_jobs_plan_nothing(backend):
    await backend.job("a", schedule="0 1 * * *", paused=True)
    await backend.job("b", schedule="0 3 * * *")
    await backend.job("c", schedule="0 2 * * *")
    found = await rows(backend, FUTURE)
    assert [(it.name, len(it.planned)) for it in found] == [("c", 1), ("b", 1), ("a", 0)]


@pytest.mark.usefixtures("fixed_date")
async def test_a_lost_run_has_no_bar_across_the_outage(backend):
    record_run(backend, await backend.job(), PAST + HOUR, "lost", minutes=300)
    (row,) = await rows(backend, PAST)
    assert hours(row.runs, PAST) == [(1, 1)]


@pytest.mark.usefixtures("fixed_date")
async def test_band_of_a_frequent_job_keeps_a_single_failure(backend):
    job = await backend.job(schedule="@every 1s")
    ids = [
        record_run(backend, job, PAST + n * MINUTE, "failed" if n == 25 else "succeeded")
        for n in range(120)
    ]
    (row,) = await rows(backend, PAST)
    assert [it.state for it in row.runs] == ["succeeded", "failed", *["succeeded"] * 4]
    assert row.runs[1].id == ids[25]
    assert len((await rows(backend, FUTURE, hours=168))[0].planned) == CELLS


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ("succeeded succeeded", "succeeded"),
        ("failed succeeded", "failed"),
        ("succeeded", "incomplete"),
    ],
)
async def test_every_node_job_succeeds_only_on_all_nodes(backend, states, expected):
    job = await backend.job()
    for number, state in enumerate(states.split()):
        record_run(backend, job, PAST, state, target=f"n{number}", shard_count=2)
    assert [it.state for it in (await rows(backend, PAST))[0].runs] == [expected]


async def test_page_links_a_run_that_started_before_the_range(page_client):
    run = record_run(
        page_client.backend, await page_client.backend.job(), PAST - HOUR, "failed", minutes=420
    )
    await page_client.sign_in()
    page = await page_client.text("/schedule?since=2026-01-05")
    check_html(page)
    assert re.search(
        rf'/runs/{run}" tabindex="-1"><title>[^<]+</title><path class="s-failed t-bad" d="M0 0h250"',
        page,
    )
    assert run not in await page_client.text("/schedule?since=2026-01-06")


async def test_busiest_minute_links_to_pages_of_exactly_its_jobs(page_client):
    due = page_client.backend.clock.now() + 3 * HOUR
    expected = [f"job-{n:02}" for n in range(42)]
    for name in expected:
        await page_client.backend.job(name, schedule=f"0 {due.hour} * * *")
    await page_client.backend.job("other", schedule=f"1 {due.hour} * * *")
    await page_client.sign_in()
    link = re.search(r'href="([^"]+)">and 36 more', await page_client.text("/day"))[1]
    first = await page_client.text(link)
    second = await page_client.text(unescape(re.search(r'rel="next" href="([^"]+)"', first)[1]))
    assert names(first) + names(second) == expected
    assert names(await page_client.text("/schedule?q=OTH")) == ["other"]


@pytest.mark.heavy
async def test_page_full_of_runs_stays_small(page_client):
    for number in range(40):
        job = await page_client.backend.job(f"billing-export-customer-accounts-{number}")
        for n in range(96):
            record_run(
                page_client.backend, job, PAST + 15 * n * MINUTE, "succeeded" if n % 3 else "failed"
            )
    await page_client.sign_in()
    assert len(await page_client.text("/schedule?since=2026-01-05")) < 150_000


@pytest.mark.parametrize("query", ["span=year", "since=soon", "due=0001-01-01", "cursor=x"])
async def test_invalid_parameter_is_named(page_client, query):
    await page_client.sign_in()
    assert f"<span>{query.partition('=')[0]}: " in await page_client.text(f"/schedule?{query}", 422)


async def test_frequent_jobs_do_not_repeat_on_a_later_page(backend, monkeypatch):
    for name in "ab":
        await backend.job(name, schedule="* * * * *")
    service, now = backend.services.get(JobTimelineService), backend.clock.now()
    first = await service.rows(ADMIN, TimelineQuery(limit=1))
    monkeypatch.setattr(backend.clock, "now", lambda: now + 5 * MINUTE)
    second = await rows(backend, None, cursor=first.next_cursor)
    assert [it.name for it in first.items + second] == ["a", "b"]


@pytest.mark.parametrize(("sort", "expected"), [("next_run", "dacb"), ("last_run", "dcba")])
async def test_running_jobs_come_first(backend, sort, expected):
    now = backend.clock.now()
    await backend.job("a", schedule="* * * * *")
    for name, age in (("b", 3), ("c", 2), ("d", 4)):
        record_run(backend, await backend.job(name, schedule="@manual"), now - age * HOUR)
    await backend.launch((await backend.run("d")).id)
    assert "".join(it.name for it in await rows(backend, now - 8 * HOUR, sort=sort)) == expected


async def test_band_shows_a_run_that_has_hung_since_before_the_range(backend, monkeypatch):
    job, since = await backend.job(), backend.clock.now() + HOUR
    run = await backend.run()
    await backend.launch(run.id)
    for n in range(101):
        record_run(backend, job, since + n * MINUTE, "skipped", reason=Reason.OVERLAP)
    monkeypatch.setattr(backend.clock, "now", lambda: since + 2 * HOUR)
    (row,) = await rows(backend, since)
    assert row.runs_condensed
    assert (row.runs[0].id, row.runs[0].end) == (run.id, since + 2 * HOUR)


async def test_band_shows_a_failure_until_each_failed_run_has_been_rerun(backend):
    job = await backend.job()
    ids = [
        record_run(backend, job, PAST + n * MINUTE, "failed" if n in (25, 26) else "succeeded")
        for n in range(120)
    ]
    for failed, remaining in ((ids[26], [ids[25]]), (ids[25], [])):
        rerun = await backend.services.reruns.resume(ADMIN, failed)
        await backend.launch(rerun.id)
        await backend.finish(rerun.id, "succeeded")
        (row,) = await rows(backend, PAST)
        assert [it.id for it in row.runs if it.state != "succeeded"] == remaining


async def test_order_by_last_run_needs_lookups_only_beyond_the_newest_runs(backend, monkeypatch):
    ran = {"a": [], "b": [1], "c": [2], "d": [2], "e": [2], "f": [3, 5], "g": [4, 6], "h": [7]}
    for name, times in ran.items():
        job = await backend.job(name)
        for hour in times:
            record_run(backend, job, PAST + hour * HOUR)
    service, found, cursor = backend.services.get(JobTimelineService), [], ""
    while cursor is not None:
        page = await service.rows(ADMIN, TimelineQuery(since=PAST, limit=2, cursor=cursor))
        found, cursor = found + page.items, page.next_cursor
    assert "".join(it.name for it in found) == "hgfcdeba"
    monkeypatch.delattr("croncord.features.timeline.results.Results.last")
    assert [it.name for it in await rows(backend, PAST, limit=2)] == ["h", "g"]


@pytest.mark.heavy
async def test_the_next_run_is_that_of_the_timetable_and_rarely_computed(monkeypatch):
    async with planner_backend() as backend:
        await backend.put_calendar("off", {"dates": ["02-29"]})
        await backend.put_calendar("quiet", {"times": ["12:00-13:30"]})
        later = (backend.clock.now() + 3 * HOUR).isoformat()
        for name, fields in {
            "often": {"schedule": "*/10 * * * *"},
            "yearly": {"schedule": "0 0 1 7 *"},
            "blocked": {"schedule": "0 * * * *", "calendars": ["quiet"]},
            "later": {"schedule": "0 * * * *", "start_at": later},
            "loop": {"schedule": "@after-end 15m", "calendars": ["quiet"]},
            "business": {
                "schedule": "0 18 * * * roll next",
                "business_days": {"calendars": ["off"]},
            },
            "manual": {},
        }.items():
            await backend.job(name, **fields)

        async def first_runs(ago=timedelta()):
            now = backend.clock.now()
            week = Plan(
                backend.state,
                Cache(),
                Window(now - ago, now + 168 * HOUR),
                now - ago,
            )
            return {job.name: await week.first(job) for job in backend.state.jobs.values()}

        for dates in (["02-29"], [f"{backend.clock.now():%m-%d}"], ["02-29"]):
            await backend.put_calendar("off", {"dates": dates})
            await backend.wait(601)
            found = [await first_runs(ago) for ago in (timedelta(), 5 * MINUTE, HOUR)]
            with monkeypatch.context() as patch:
                patch.setattr(plan, "_next_due_from", lambda *_: None)
                assert found == [await first_runs(ago) for ago in (timedelta(), 5 * MINUTE, HOUR)]
        computed, between = [], Timetable.between
        monkeypatch.setattr(
            Timetable,
            "between",
            lambda it, *more: computed.append(it.job.name) or between(it, *more),
        )
        await first_runs()
        assert set(computed) == {"blocked", "later"}
