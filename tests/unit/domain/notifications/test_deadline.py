"""`must_end_by`: a time of day on the clock of the job's zone, or a length of time."""

from datetime import UTC, datetime

import pytest

from croncord.domain.jobs.validation import read_job
from croncord.domain.notifications.sla_deadline import deadline
from croncord.errors import Invalid


@pytest.mark.parametrize(
    ("must_end_by", "due", "expected"),
    [
        ("06:00", "2026-07-01T01:00", "2026-07-01T04:00"),
        ("6:00", "2026-07-01T04:00", "2026-07-02T04:00"),  # due then: the next morning
        ("23:30", "2026-12-31T22:45", "2027-01-01T22:30"),
        ("02:30", "2027-03-27T22:00", "2027-03-28T01:30"),  # the clock goes from 2 to 3: 03:30
        ("02:30", "2027-10-30T22:00", "2027-10-31T00:30"),  # and back: the first of two
        ("90", "2026-07-01T01:00", "2026-07-01T01:01:30"),
        ("1 hour 30 min", "2026-07-01T01:00", "2026-07-01T02:30"),
        ("2h", "2027-03-28T00:30", "2027-03-28T02:30"),
    ],
)
def test_when_a_run_must_have_ended(must_end_by, due, expected):
    at = deadline(must_end_by, "Europe/Berlin", datetime.fromisoformat(due).replace(tzinfo=UTC))
    assert at == datetime.fromisoformat(expected).replace(tzinfo=UTC)


@pytest.mark.parametrize("wrong", ["24:00", "06:60", "soon", "0", "-1h", "400 days", "٠٦:٠٠"])
def test_what_says_neither_is_refused(wrong):
    fields = {"name": "a", "script": "true", "must_end_by": wrong}
    with pytest.raises(Invalid, match=r"must_end_by: .* neither a time of day such as 06:30 nor"):
        read_job(fields)
