"""Relative past times, including across clock changes."""

from datetime import datetime

import pytest

from croncord.errors import Invalid
from croncord.schedule.relative import past_instant

SPRING, AUTUMN = "2027-03-28T10:00Z", "2027-10-31T10:00Z"
at = datetime.fromisoformat


@pytest.mark.parametrize(
    ("now", "text", "expected"),
    [
        (SPRING, "now", SPRING),
        (SPRING, "12h", "2027-03-27T22:00Z"),
        (SPRING, "-7d", "2027-03-21T10:00Z"),
        (SPRING, "90 min ago", "2027-03-28T08:30Z"),
        (SPRING, "today", "2027-03-27T23:00Z"),
        (SPRING, "today 2:30", "2027-03-28T01:00Z"),
        (SPRING, " Yesterday  at 18:00", "2027-03-27T17:00Z"),
        (AUTUMN, "today 02:30", "2027-10-31T00:30Z"),
        ("2027-03-28T22:30Z", "yesterday", "2027-03-27T23:00Z"),
        ("2027-10-31T22:30Z", "yesterday", "2027-10-29T22:00Z"),
        (SPRING, "20270101", "2026-12-31T23:00Z"),
        (SPRING, "999999999999w", "1971-01-01T00:00Z"),
    ],
)
def test_time_is_resolved_in_the_zone(now, text, expected):
    assert past_instant(text, "Europe/Berlin", at(now), field="since") == at(expected)


@pytest.mark.parametrize(
    ("now", "since", "until"),
    [
        (SPRING, "2027-03-27T17:00Z", "2027-03-28T06:00Z"),
        (AUTUMN, "2027-10-30T16:00Z", "2027-10-31T07:00Z"),
    ],
)
def test_last_night_follows_the_local_clock(now, since, until):
    assert past_instant("last night", "Europe/Berlin", at(now), field="since") == at(since)
    assert past_instant("last night", "Europe/Berlin", at(now), field="until") == at(until)


@pytest.mark.parametrize("text", ["", "12", "12 ago", "1.5h", "1 month", "today 24:00", "in 2h"])
def test_unclear_text_is_rejected_with_examples(text):
    with pytest.raises(Invalid, match=r"since: .* is not a time such as .*12h"):
        past_instant(text, "UTC", at(SPRING), field="since")
