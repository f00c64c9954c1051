"""The weekly report: when it is due, what it says, and that each goes out once."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from croncord.domain.notifications.model import Channel, NotifySettings, ReportPlan
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run, run_id
from croncord.features.notifications.weekly_report import (
    WEEK,
    WeeklyReport,
    last_due,
    report_text,
    tallies_of,
)
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from tests.support.builders import NOON
from tests.support.state.notifier_cluster import open_harness


def row(name, at, state="succeeded", seconds=60):
    return Run(
        id=run_id(f"id-{name}", at),
        job_id=f"id-{name}",
        job=name,
        job_version=1,
        script_sha256="",
        nominal_time=at,
        due_at=at,
        decided_at=at,
        trigger="schedule",
        state=RunState(state),
        started_at=at,
        finished_at=at + timedelta(seconds=seconds),
        exit_code=3 if state == "failed" else 0,
    )


@pytest.mark.parametrize(
    ("now", "zone", "due"),
    [
        ("2026-12-21T08:00", "UTC", "2026-12-21T08:00"),
        ("2026-12-21T07:59", "UTC", "2026-12-14T08:00"),
        ("2026-12-27T23:00", "UTC", "2026-12-21T08:00"),
        ("2026-12-21T07:00", "Europe/Berlin", "2026-12-21T07:00"),
        ("2026-12-20T23:30", "Asia/Tokyo", "2026-12-20T23:00"),
    ],
)
def test_a_report_is_due_at_its_hour_where_its_readers_are(now, zone, due):
    now, due = (datetime.fromisoformat(text).replace(tzinfo=UTC) for text in (now, due))
    found = last_due(ReportPlan(timezone=zone), now)
    assert (found, found.tzinfo) == (due, UTC)


async def test_a_report_says_what_failed_and_what_took_longer_although_records_are_deleted(backend):
    history, until = backend.run_history, NOON + timedelta(minutes=1)
    runs = [row("mail", NOON, "missed"), row("paused", NOON, "skipped")]
    for number in range(3):
        at = NOON - timedelta(hours=number)
        runs += [row("load", at, seconds=600), row("load", at - WEEK), row("backup", at - WEEK)]
        runs.append(row("backup", at, "failed" if number == 1 else "succeeded"))
    history.put(runs)
    await history.flush()
    await history.delete([it.id for it in runs if it.nominal_time < NOON - timedelta(hours=1)])
    week = await tallies_of(backend.replica.state, history, until)
    before = await history.totals.by_job(until - 2 * WEEK, until - WEEK)
    report = report_text(week, before, until).splitlines()
    assert report[0].endswith(": 7 runs of 3 jobs, 2 failed (1 of them missed)")
    assert [line.strip() for line in report[2:] if line] == [
        "Failed",
        f"backup: 1 of 3 runs, last {NOON - timedelta(hours=1):%Y-%m-%d %H:%M} UTC (exit code 3)",
        f"mail: 1 of 1 run, last {NOON:%Y-%m-%d %H:%M} UTC (missed)",
        "Took longer than the week before",
        "load: 10 min, was 60 s",
        "Ran",
        "backup: 3 runs, 60 s each",
        "load: 3 runs, 10 min each",
    ]
    assert report_text({}, {}, NOON).endswith(": 0 runs of 0 jobs, none failed")


async def test_each_report_is_sent_once_and_none_of_the_time_before_it_was_wished(backend):
    async with open_harness() as harness:
        seat = harness.join("n1", leads=True)
        run_history = backend.run_history
        report = WeeklyReport(name="n1", replica=seat, clock=harness.clock, run_history=run_history)
        mail = Channel(
            name="mail", kind="email", shown="", to=("a@x.example",), updated_at=NOON, updated_by=""
        )
        await harness.do(PutChannel(at=NOON, channel=mail))
        wish = NotifySettings(report=ReportPlan(channels=("mail",)))
        await harness.do(SetNotifySettings(at=NOON, settings=wish))
        await report.run_once()
        assert harness.sink.taken == []
        for _ in range(2):
            await harness.clock.advance(7 * 86400)
            now = harness.clock.now()
            run_history.put([row("job", now - timedelta(days=8, minutes=n)) for n in range(700)])
            for _ in range(2):
                await asyncio.gather(report.run_once(), harness.passes(2))
        assert harness.sink.kinds() == ["report", "report"]
        texts = [it.notice.detail for it in harness.state.delivered.values()]
        assert all("of 1 job, none failed" in text for text in texts)
