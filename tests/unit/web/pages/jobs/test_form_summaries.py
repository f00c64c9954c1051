"""The job form's sentence about alerts, and its line of next times."""

from datetime import UTC, datetime

import pytest

from croncord.domain.notifications.model import DEFAULT_KINDS
from croncord.web.pages.jobs.form import Typed
from croncord.web.pages.jobs.form_parts.alerts import alert_sentence
from croncord.web.pages.jobs.form_parts.next_times import next_times

INHERITED = {"notify.on": DEFAULT_KINDS, "notify.channels": ("ops",)}
USUAL = "if a run fails, is lost or cannot start"


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, f"ops is notified {USUAL}."),
        ({"notify.channels": "ops, gone, dev"}, f"ops and dev are notified {USUAL}."),
        ({"notify.channels": "gone"}, "No alerts are sent, because no channel is selected."),
        ({"notify.muted": "true"}, "No alerts are sent, because the job is muted."),
        ({"notify.on": "success"}, "ops is notified if a run succeeds. A failure sends no alert."),
        ({"notify.on": "late"}, "A failure sends no alert."),
        (
            {"notify.on": "failure", "notify.after_failures": "3", "must_end_by": "06:30"},
            "ops is notified if a run fails 3 times in a row.",
        ),
        (
            {"notify.on": "failure, too_long", "notify.too_long_seconds": "2h"},
            "ops is notified if a run fails or takes longer than 2h.",
        ),
        (
            {"heartbeat": "true", "schedule": "@daily"},
            "ops is notified if a run fails, or if a ping is late.",
        ),
    ],
)
def test_the_sentence_names_only_alerts_that_are_sent(values, expected):
    assert alert_sentence(Typed(values), INHERITED, ("ops", "dev"), is_muted=False) == expected


def test_the_sentence_reports_a_mute_and_a_cluster_without_channels():
    muted = alert_sentence(Typed(), INHERITED, ("ops",), is_muted=True)
    assert muted.endswith("The job is muted at the moment.")
    assert "no channel exists yet" in alert_sentence(Typed(), INHERITED, (), is_muted=False)


@pytest.mark.parametrize(
    ("times", "expected"),
    [
        (["2027-01-05T05:00:00Z", "2027-01-05T06:00:00Z"], ["Tue 5 Jan 06:00", "07:00 CET"]),
        (["2027-01-05T05:00:00Z", "2027-01-05T05:01:30Z"], ["Tue 5 Jan 06:00:00", "06:01:30 CET"]),
        (
            ["2027-07-01T04:00:00Z", "2028-01-01T05:00:00Z"],
            ["Thu 1 Jul 06:00 CEST", "Sat 1 Jan 2028 06:00 CET"],
        ),
        ([], []),
    ],
)
def test_next_times_repeat_no_date_or_zone(times, expected):
    found = next_times(times, "Europe/Berlin", datetime(2027, 1, 5, tzinfo=UTC))
    assert [text for _, text in found] == expected
