"""An update of time zone rules moves runs, and neither repeats nor loses one."""

import random
from collections import Counter
from datetime import datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.notifications.model import ReportPlan
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.weekly_report import last_due
from croncord.schedule.zone_files import ZoneFile
from croncord.schedule.zones import RULES
from croncord.scheduler.zone_keeper import prepare_restore, use_rules_of
from croncord.service.plans.new_times import new_times
from croncord.state.cluster.zone_rules import ZONE_RULES, ShareZoneRules, ZoneRules, ZoneUpdate
from tests.support.state.snapshots import through_snapshot
from tests.support.state.why_cluster import WhyCluster, text_of
from tests.support.zone_data import own_zone_rules, zone_file  # noqa: F401

pytestmark = pytest.mark.usefixtures("own_zone_rules")

ZONE = "Africa/Casablanca"
EAST, WEST = "Etc/GMT-1", "Etc/GMT+1"
"""The zone starts at UTC+0. With these rules, its runs are an hour earlier or later."""


def utc(text):
    return datetime.fromisoformat(f"2027-01-{text}Z")


class Country(WhyCluster):
    def __init__(self, schedule, *, is_shared=True, **fields):
        super().__init__("n1", now=utc("13 12:00"))
        if is_shared:
            self.update("UTC")
        else:
            RULES.use_shared({ZONE: (zone_file("UTC"), ())})
        self.add_job(schedule=schedule, **{"timezone": ZONE, **fields})

    @property
    def job(self):
        return self.state.jobs["id-job"]

    def do(self, command):
        outcome = super().do(command)
        if ZONE_RULES.of(self.state):
            use_rules_of(self.state)
        return outcome

    def update(self, source):
        update = ZoneUpdate(
            zone=ZONE,
            rules=ZoneRules(version="2027a", data=zone_file(source), node="n1"),
            replaces=ZONE_RULES.of(self.state).get(ZONE),
            changes_offsets=True,
        )
        self.do(ShareZoneRules(at=self.now, node="n1", tzdata="2027a", updates=(update,)))

    def go(self, end):
        while True:
            self.decide()
            for run in self.claim_all():
                self.finish(run)
            if self.job.next_due is None or self.job.next_due > end:
                break
            self.now = self.job.next_due
        self.now = end

    def ran(self):
        assert {it.state for it in self.rows} == {"succeeded"}
        return [f"{it.nominal_time:%d %H:%M}" for it in self.rows]


@pytest.mark.parametrize("is_shared", [True, False], ids=["update", "upgrade"])
@pytest.mark.parametrize(
    ("schedule", "rules", "when", "expected"),
    [
        ("0 6 15 * *", WEST, "14 12:00", ["15 07:00"]),
        ("0 6 15 * *", EAST, "14 12:00", ["15 05:00"]),
        ("0 6 15 * *", WEST, "15 05:59", ["15 07:00"]),
        ("0 6 15,16 * *", WEST, "15 06:30", ["15 06:00", "16 07:00"]),
        ("0 6 15,16 * *", EAST, "15 05:30", ["15 06:00", "16 05:00"]),
        ("0 5,6 15 * *", EAST, "14 12:00", ["15 04:00", "15 05:00"]),
        ("0 5,6 15 * *", WEST, "14 12:00", ["15 06:00", "15 07:00"]),
        ("0 6 11B * *", EAST, "14 12:00", ["15 05:00"]),
        ("@at 2027-01-15T06:00", WEST, "14 12:00", ["15 07:00"]),
        ("@at 2027-01-15T06:00", WEST, "15 06:30", ["15 06:00"]),
        ("@at 2027-01-15T06:00Z", EAST, "14 12:00", ["15 06:00"]),
        ("@every 48h", EAST, "14 12:00", ["15 12:00"]),
    ],
)
def test_each_local_time_runs_once(schedule, rules, when, expected, is_shared):
    country = Country(schedule, is_shared=is_shared)
    country.go(utc(when))
    country.update(rules)
    country.state = through_snapshot(country.state)
    country.go(utc("17 00:00"))
    assert country.ran() == expected


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(40))
def test_every_date_gets_all_of_its_runs_through_several_updates(seed):
    chance = random.Random(seed)
    hours = chance.choice([(0,), (23,), (5, 6), (0, 23), (1, 9, 10, 22)])
    minutes, per_hour = chance.choice([("0", 1), ("30", 1), ("*/20", 3)])
    schedule = f"{minutes} {','.join(map(str, hours))} 15-17 * *"
    country = Country(schedule, dst=chance.choice(["cron", "once", "skip", "every"]))
    for day in (15, 16):
        near = utc(f"{day} {hours[-1]:02}:00")
        country.go(near + timedelta(minutes=chance.randrange(-90, 90, 10)))
        country.update(chance.choice([EAST, WEST, "UTC"]))
    country.go(utc("19 00:00"))
    dates = Counter(it.business_date.day for it in country.rows if it.state == "succeeded")
    assert dates == dict.fromkeys((15, 16, 17), len(hours) * per_hour)


@pytest.mark.parametrize("rules", [EAST, WEST])
def test_hourly_job_keeps_its_rhythm(rules):
    country = Country("0 * * * *")
    country.go(utc("13 13:30"))
    country.update(rules)
    country.go(utc("13 16:00"))
    assert country.ran() == ["13 13:00", "13 14:00", "13 15:00", "13 16:00"]


def test_one_time_job_whose_new_time_has_passed_runs_at_once():
    country = Country("@at 2027-01-15T06:00")
    country.go(utc("15 05:30"))
    country.update(EAST)
    country.go(utc("17 00:00"))
    assert country.ran() == ["15 05:30"]


@pytest.mark.parametrize("is_shared", [True, False])
def test_outage_across_only_the_old_time_misses_nothing(is_shared):
    country = Country("0 6 15 * *", is_shared=is_shared)
    country.decide()
    country.now = utc("15 06:30")
    country.update(WEST)
    country.go(utc("17 00:00"))
    assert country.ran() == ["15 07:00"]


@pytest.mark.parametrize(("rules", "expected"), [(WEST, "15 07:00"), (EAST, "15 06:00")])
def test_leader_with_new_rules_repeats_nothing_during_an_upgrade(rules, expected):
    country = Country("0 6 15 * *", is_shared=False)
    RULES.use_shared({ZONE: (zone_file(rules), ())})
    country.go(utc("15 06:30"))
    country.update(rules)
    country.go(utc("17 00:00"))
    assert country.ran() == [expected]


@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.parametrize(
    ("rules", "when", "second"), [(WEST, "15 06:10", "16 07:00"), (EAST, "15 05:30", "16 05:00")]
)
def test_edits_and_undone_deletion_between_the_two_times(rules, when, second, is_shared):
    country = Country("0 6 15,16 * *", is_shared=is_shared)
    country.go(utc(when))
    country.update(rules)
    for schedule in ("0 6 * * *", "0 6 * 1 *"):
        country.go(country.now + timedelta(minutes=1))
        job = country.job
        assert Timetable.restored(job.spec, job, {}, country.now).job.next_due == job.next_due
        edit = country.put_job(replace(job.spec, schedule=(schedule,)), job.id)
        assert new_times(country.state, edit, country.now).upcoming[0] == job.next_due
        assert country.do(edit).refusal is None
    country.go(utc("17 00:00"))
    assert country.ran() == ["15 06:00", second]


@pytest.mark.parametrize("schedule", ["45 5 * * *", "45 5 11B * *", "@at 2027-01-15T05:45"])
def test_new_job_can_use_the_hour_that_an_update_repeats(schedule):
    country = Country("@manual")
    country.go(utc("15 06:00"))
    country.update(WEST)
    country.go(utc("15 06:01"))
    assert country.add_job("new", schedule, timezone=ZONE).next_due == utc("15 06:45")


@pytest.mark.parametrize(("rules", "due"), [(EAST, "15 05:00"), (WEST, "15 06:00")])
def test_restore_expects_a_run_at_the_earlier_of_its_two_times(monkeypatch, rules, due):
    country = Country("0 6 15 * *")
    monkeypatch.setattr(RULES, "local_file", lambda _: ZoneFile("2027b", zone_file(rules)))
    prepare_restore(country.state, "n1", country.now, utc("15 05:30"))
    assert country.job.next_due == utc(due)


def test_zone_in_an_expression_and_an_end_date_follow_the_update():
    country = Country(f"@oncalendar *-*-15 06:00 {ZONE}", timezone="UTC", end_at=utc("15 05:30"))
    assert country.job.next_due is None
    country.update(EAST)
    country.go(utc("17 00:00"))
    assert country.ran() == ["15 05:00"]


def test_times_computed_before_the_update_are_rejected():
    country = Country("0 6 * * *")
    country.decide()
    country.now = utc("14 05:59:59")
    (decision,) = country.plan().commands
    saving = country.put_job(replace(country.job.spec, name="new"), "id-new")
    country.update(WEST)
    assert country.do(decision).value == ()
    assert country.do(saving).refusal.code == "behind"


def test_recalculation_continues_after_an_edit_and_in_batches():
    country = Country("0 6 * * *")
    for name in "abcde":
        country.add_job(name, "0 6 * * *", timezone=ZONE)
    country.limits = replace(country.limits, batch=2)
    country.update(EAST)
    (first,) = country.plan().commands
    country.add_job("a", "0 6 * * *", timezone=ZONE, description="edited")
    assert country.do(first).refusal.code == "behind"
    country.decide()
    assert {it.next_due for it in country.state.jobs.values()} == {utc("14 05:00")}


def test_update_under_a_wrong_clock_applies_after_its_correction():
    country = Country("0 6 15 2 *")
    country.decide()
    country.now += timedelta(days=40)
    country.decide()
    country.update(EAST)
    country.set_back(utc("14 00:00"))
    assert f"{country.job.next_due:%F %H}" == "2027-02-15 05"


@pytest.mark.parametrize("is_shared", [True, False])
async def test_run_at_the_old_time_is_found_and_is_not_late(is_shared):
    country = Country("0 6 15 * *", expect_within_seconds=7200, is_shared=is_shared)
    country.go(utc("15 12:00"))
    country.update(WEST)
    assert not Expectations().is_late(country.state, country.job, utc("15 06:01"), country.now)
    assert "Succeeded" in text_of(await country.why("2027-01-15 06:00")).title()


def test_weekly_report_is_not_sent_again():
    country = Country("@manual")
    country.go(utc("15 12:00"))
    country.update(WEST)
    report = ReportPlan(channels=("ops",), weekday="friday", hour=8, timezone=ZONE)
    assert last_due(report, utc("15 13:00")) == utc("15 08:00")
    assert last_due(report, utc("22 13:00")) == utc("22 09:00")
