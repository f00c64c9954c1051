"""The duration and metric charts of the job page."""

from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import LogInfo, Messages
from croncord.logs.retention import Retention
from croncord.service.runs import trends as service
from croncord.web.bar_chart import Bar, plot
from croncord.web.pages.jobs.tabs.trends import trends
from tests.support.backend.many_jobs import row
from tests.support.web.page_client import check_html

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
NOW = datetime(2026, 3, 31, 12, tzinfo=UTC)


async def job_with(backend, runs, *, now=NOW, **fields):
    """`runs` has the age, the seconds and more fields of each run."""
    job = backend.replica.state.jobs[(await backend.job(**fields)).id]
    records = []
    for age, seconds, more in runs:
        run = row(job, now - age, RunState.SUCCEEDED, None)
        records.append(replace(run, finished_at=now - age + timedelta(seconds=seconds), **more))
    backend.run_history.put(records)
    await backend.run_history.flush()
    return replace(job, created_at=now - 365 * DAY)


async def shown(backend, job, zone="UTC", **query):
    return await trends(backend.services, job, query, NOW, zone)


def metrics(**values):
    return {"messages": Messages(metrics=values)}


async def test_bucket_has_the_median_and_maximum_of_its_successes_and_counts_failures(backend):
    others = [
        {"state": RunState.FAILED},
        {"state": RunState.KILLED},
        {"reason": Reason.NOTHING_TO_DO},
    ]
    runs = [(HOUR, 10, {}), (2 * HOUR, 20, {}), (3 * HOUR, 50, {})]
    runs += [((4 + n) * HOUR, 1, it) for n, it in enumerate(others)]
    found = await shown(backend, await job_with(backend, runs), days="90")
    [column], [chart] = found["columns"], found["charts"]
    assert (column.when, column.runs, column.failures) == ("Tue 31 Mar", 5, 1)
    assert chart.texts == ["median 20 s, max 50 s"]
    assert "since=2026-03-31T00" in column.href


@pytest.mark.parametrize("days", ["", "90"])
async def test_the_outage_after_a_crash_is_not_charted_as_a_duration(backend, days):
    job = await job_with(backend, [(DAY, 10, {}), (9 * DAY, 7200, {"state": RunState.LOST})])
    found = await shown(backend, job, days=days)
    assert [it.failures for it in found["columns"]] == [1, 0]
    assert "2 h" not in repr(found["charts"])


@pytest.mark.parametrize("days", ["", "90"])
async def test_slowdown_of_a_monthly_job_is_stated(backend, days):
    job = await job_with(backend, [(DAY, 90, {}), (31 * DAY, 70, {}), (61 * DAY, 60, {})])
    found = await shown(backend, job, days=days)
    assert found["charts"][0].summary == "Median from 1 min to 1 min 30 s (+50%)"
    assert not (found["gaps"] and found["gaps"]["cutoff"])


async def test_days_are_those_of_the_time_zone_also_after_a_clock_change(backend):
    job = await job_with(backend, [(13.5 * HOUR, 1, {}), (14.5 * HOUR, 1, {}), (8 * DAY, 1, {})])
    by_day = await shown(backend, job, "Europe/Berlin", days="90")
    assert [it.when for it in by_day["columns"]] == ["Mon 23 Mar", "Mon 30 Mar", "Tue 31 Mar"]
    week = await shown(backend, job, "Europe/Berlin", days="7")
    times = ["Mon 30 Mar 22:00–00:00", "Tue 31 Mar 00:00–02:00"]
    assert [it.when for it in week["columns"]] == times
    assert [text for _, text in week["labels"]] == [f"{day} Mar" for day in range(25, 32)]


@pytest.mark.parametrize(
    ("retention", "words"),
    [
        ({"runs": 4}, "raise “Runs to keep” to about 30."),
        ({"days": 4}, "raise “Days to keep”"),
        ({"bytes": 4500}, "<code>retention.bytes</code>"),
        ({}, ""),
    ],
)
async def test_page_names_the_setting_that_shortens_the_metrics(page_client, retention, words):
    backend = page_client.backend
    more = {"log": LogInfo(bytes=1000), **metrics(rows=1)}
    runs = [(n * (DAY + HOUR / 60), 1, more) for n in range(1, 9)]
    job = await job_with(backend, runs, now=backend.clock.now(), retention=retention)
    backend.replica.state.put_job(job)
    stores = (backend.logs.local, backend.run_history)
    await Retention(*stores, backend.clock, lambda: backend.replica.state).apply()
    await page_client.sign_in("viewer")
    page = await page_client.text("/jobs/backup?days=30")
    assert words in page
    assert page.count("<td>1 s</td>") == 8
    assert ("complete only since" in page) == bool(words)


async def test_request_reads_a_limited_number_of_records_and_says_so(backend, monkeypatch):
    monkeypatch.setattr(service, "RECORDS_MAX", 150)
    job = await job_with(backend, [(n * HOUR, 1, metrics(rows=1)) for n in range(1, 200)])
    found = await shown(backend, job, days="30")
    assert sum(it.runs for it in found["columns"]) == 199
    assert found["gaps"]["read_since"] == NOW - 150 * HOUR
    assert len((await shown(backend, job))["columns"]) == service.LATEST_TIMES


async def test_few_of_many_metrics_are_drawn_and_any_can_be_chosen(backend):
    runs = [(n * HOUR, 1, metrics(**{f"m{n}_{k}": k for k in range(50)})) for n in range(1, 9)]
    job = await job_with(backend, runs)
    found = await shown(backend, job, metric="m8_7")
    assert [it.metric for it in found["charts"]][:3] == ["", "m8_7", "m1_0"]
    assert len(found["charts"]) == 1 + service.METRICS_CHARTED
    assert (found["metric"], found["has_more_metrics"]) == ("m8_7", True)
    assert len(found["other_metrics"]) <= service.METRICS_NAMED


async def test_page_draws_metrics_as_text_and_a_live_refresh_reads_none(page_client, monkeypatch):
    backend = page_client.backend
    runs = [(n * HOUR, 1, metrics(**{"<b>rows": 1200.0 * n})) for n in (1, 2)]
    runs.append((3 * HOUR, 1, {"state": RunState.FAILED}))
    await job_with(backend, runs, now=backend.clock.now())
    await page_client.sign_in("viewer")
    for query in ("?tab=trends", "?days=7", "?days=soon&metric=<i>"):
        page = await page_client.text(f"/jobs/backup{query}")
        check_html(page)
        assert "<code>&lt;b&gt;rows</code>" in page
        assert ("failed runs" in page, "<i>" in page) == (True, False)
    headers = {"X-Croncord-Live": "1", "X-Croncord-Zone": "Asia/Tokyo"}
    in_new_zone = await page_client.get("/jobs/backup?days=7", headers=headers)
    assert 'data-drawn-in="UTC"' in await in_new_zone.text()
    monkeypatch.delattr(service, "_newest_first")
    headers["X-Croncord-Zone"] = "UTC"
    refresh = await page_client.get("/jobs/backup?days=7", headers=headers)
    assert (refresh.status, "Run duration" in await refresh.text()) == (200, False)


async def test_job_without_history_has_no_charts(page_client):
    await page_client.backend.job()
    await page_client.sign_in("viewer")
    assert "Trends" not in await page_client.text("/jobs/backup")
    assert "No run has a duration" in await page_client.text("/jobs/backup?days=7")


def test_outlier_is_cut_instead_of_flattening_the_rest():
    drawn = plot([Bar(10, 10, is_failure=False)] * 40 + [Bar(1000, 1000, is_failure=False)], str)
    assert (drawn.grid[0], drawn.clipped.count("M")) == ((0, "20.0"), 1)
    assert drawn.medians.count("v-50h") == 40


@pytest.mark.parametrize(
    "values", [(0, 0), (-5, -3), (-4, 8), (5e-324, 0), (1.7e308, -1.7e308), (1.7e308, 1.7e308)]
)
async def test_any_finite_values_can_be_drawn(backend, values):
    runs = [((n + 1) * HOUR, 0, metrics(m=float(it))) for n, it in enumerate(values)]
    job = await job_with(backend, runs)
    for days in ("", "90"):
        _, chart = (await shown(backend, job, days=days))["charts"]
        assert chart.plot.medians
        assert all(0 <= y <= 100 for y, _ in chart.plot.grid)
        assert not {"inf", "nan"} & {*str(chart).replace("'", " ").split()}
