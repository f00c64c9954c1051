"""A job with one run a day neither repeats nor loses one when its time zone is changed."""

from datetime import datetime

import pytest
from msgspec.structs import replace

from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.service.jobs.edits import tick_changes
from croncord.state.cluster.zone_rules import ShareZoneRules, ZoneRules, ZoneUpdate
from tests.support.builders import Cluster
from tests.support.zone_data import zone_file

BERLIN = "Europe/Berlin"
NEW_YORK = "America/New_York"


def utc(text):
    return datetime.fromisoformat(f"2027-01-{text}Z")


def share_rules(cluster, zone):
    """Store a zone's rules, as a member does when a job first uses it."""
    rules = ZoneRules(version="2027a", data=zone_file(zone), node="n1")
    update = ZoneUpdate(zone=zone, rules=rules)
    cluster.do(ShareZoneRules(at=cluster.now, node="n1", tzdata="2027a", updates=(update,)))
    cluster.decide()


def run_until(cluster, end):
    while (due := cluster.state.jobs["id-job"].next_due) and due <= utc(end):
        cluster.now = due
        cluster.decide()
        for run in cluster.claim_all():
            cluster.finish(run)
    cluster.now = utc(end)


@pytest.mark.parametrize(
    ("schedule", "zones", "expected"),
    [
        ("0 9 * * *", [BERLIN, NEW_YORK], ["13 08:00", "14 14:00"]),
        ("0 9 * * *", [NEW_YORK, BERLIN], ["13 14:00", "14 08:00"]),
        ("0 9 * * *", [BERLIN, NEW_YORK, "America/Denver"], ["13 08:00", "14 16:00"]),
        ("0 9 * * *", [NEW_YORK, BERLIN, "Europe/Athens"], ["13 14:00", "14 07:00"]),
        ("0 9 * * *", [NEW_YORK, BERLIN, NEW_YORK], ["13 14:00", "14 14:00"]),
        ("30 10 * * *", ["UTC", BERLIN], ["13 10:30", "14 09:30"]),
        ("0 12 * * *", [BERLIN, NEW_YORK], ["13 17:00", "14 17:00"]),
        ("0 9 13 * *", [NEW_YORK, BERLIN], ["13 14:00"]),
        ("0 9 B * *", [BERLIN, NEW_YORK], ["13 08:00", "14 14:00"]),
        ("@at 2027-01-13T09:00", [BERLIN, NEW_YORK], ["13 08:00"]),
        ("@oncalendar 11:00 UTC", [BERLIN, NEW_YORK], ["13 11:00", "14 11:00"]),
        ("0 6,9 13 * *", [BERLIN, NEW_YORK], ["13 08:00", "13 11:00", "13 14:00"]),
    ],
)
def test_each_day_has_its_run(schedule, zones, expected):
    cluster = Cluster(now=utc("13 06:00"))
    cluster.add_job(schedule=schedule, timezone=zones[0])
    run_until(cluster, "13 10:00")
    for zone in zones[1:]:
        cluster.add_job(schedule=schedule, timezone=zone)
        share_rules(cluster, zone)
    run_until(cluster, "14 23:00")
    assert [f"{it.nominal_time:%d %H:%M}" for it in cluster.rows] == expected


@pytest.mark.parametrize(
    ("old", "new", "due"), [(BERLIN, NEW_YORK, "13 14:00"), (NEW_YORK, BERLIN, "14 08:00")]
)
def test_correcting_the_zone_of_a_new_job_is_like_creating_it_there(old, new, due):
    cluster = Cluster(now=utc("13 10:00"))
    cluster.add_job(schedule="0 9 * * *", timezone=old)
    assert cluster.add_job(schedule="0 9 * * *", timezone=new).next_due == utc(due)


def test_the_run_that_is_left_out_is_neither_announced_nor_expected():
    cluster = Cluster(now=utc("13 06:00"))
    fields = {"schedule": "0 9 * * *", "expect_within_seconds": 25 * 3600}
    cluster.add_job(timezone=BERLIN, **fields)
    run_until(cluster, "13 10:00")
    old = cluster.state.jobs["id-job"]
    assert not tick_changes(replace(old.spec, timezone=NEW_YORK), old, {}, cluster.now).added
    job = cluster.add_job(timezone=NEW_YORK, **fields)
    assert not Expectations().is_late(cluster.state, job, utc("13 08:00"), utc("14 14:00"))
    assert Expectations().is_late(cluster.state, job, utc("13 08:00"), utc("15 16:00"))
