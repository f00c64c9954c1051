import random
from datetime import UTC, datetime, time, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import (
    WEEKDAYS,
    closed_by,
    closed_until,
    named_hours,
    names,
    read_calendar,
)
from croncord.errors import Invalid
from croncord.schedule import zone_info


def calendar(**fields):
    return read_calendar({"name": "c", **fields})


def instant(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


OFFICE = {"weekdays": ["mon", "tue", "wed", "thu", "fri"], "times": ["09:00-17:00"]}
NIGHT = {"weekdays": ["fri"], "times": ["22:00-02:00"]}


@pytest.mark.parametrize(
    ("fields", "when", "named"),
    [
        ({"dates": ["2026-12-25"]}, "2026-12-25T00:00", True),
        ({"dates": ["2026-12-25"]}, "2026-12-25T23:59", True),
        ({"dates": ["2026-12-25"]}, "2026-12-26T00:00", False),
        ({"dates": ["2026-12-25"]}, "2027-12-25T12:00", False),
        ({"dates": ["12-25"]}, "2027-12-25T12:00", True),
        ({"dates": ["02-29"]}, "2028-02-29T12:00", True),
        ({"dates": ["2026-12-24/2026-12-26"]}, "2026-12-26T12:00", True),
        ({"dates": ["2026-12-24/2026-12-26"]}, "2026-12-27T12:00", False),
        ({"dates": ["2026-12-25"], "timezone": "Asia/Tokyo"}, "2026-12-24T15:00", True),
        ({"dates": ["2026-12-25"], "timezone": "Asia/Tokyo"}, "2026-12-25T15:00", False),
        ({"weekdays": ["sat", "sun"]}, "2026-11-28T12:00", True),
        ({"weekdays": ["sat", "sun"]}, "2026-11-27T12:00", False),
        ({"times": ["09:00-17:00"]}, "2026-11-27T09:00", True),
        ({"times": ["09:00-17:00"]}, "2026-11-27T17:00", False),
        ({"times": ["00:00-24:00"]}, "2026-11-27T23:59", True),
        ({"times": ["12:00-24:00"]}, "2026-11-27T23:59", True),
        ({"times": ["12:00-24:00"]}, "2026-11-27T00:00", False),
        (OFFICE, "2026-11-27T12:00", True),
        (OFFICE, "2026-11-28T12:00", False),
        (OFFICE, "2026-11-27T18:00", False),
        (NIGHT, "2026-11-27T23:00", True),
        (NIGHT, "2026-11-28T01:00", True),
        (NIGHT, "2026-11-27T01:00", False),
        (NIGHT, "2026-11-28T23:00", False),
    ],
)
def test_a_calendar_names_days_and_times_on_the_clock_of_its_zone(fields, when, named):
    assert names(calendar(**fields), instant(when)) is named


@pytest.mark.parametrize(("kind", "closed"), [("blackout", "c"), ("allowed", "")])
def test_a_blackout_closes_what_it_names_and_allowed_the_rest(kind, closed):
    spec = calendar(kind=kind, dates=["2026-12-25"])
    held = Calendar(spec=spec, updated_at=instant("2026-01-01"), updated_by="user:ada")
    assert closed_by([held], instant("2026-12-25T12:00")) == closed
    assert bool(closed_by([held], instant("2026-12-26T12:00"))) is not bool(closed)


@pytest.mark.parametrize(
    ("fields", "wrong"),
    [
        ({}, ""),
        ({"dates": ["2026-02-30"]}, "dates"),
        ({"dates": ["2026-12-26/2026-12-24"]}, "dates"),
        ({"dates": ["tomorrow"]}, "dates"),
        ({"times": ["09:00-09:00"]}, "times"),
        ({"times": ["9-17"]}, "times"),
        ({"weekdays": ["monday"]}, "weekdays"),
        ({"dates": ["12-25"], "timezone": "Mars/Olympus"}, "timezone"),
        ({"dates": ["12-25"], "kind": "sometimes"}, "kind"),
        (
            {"periods": [{"start": "2026-01-02T00:00:00Z", "end": "2026-01-01T00:00:00Z"}]},
            "periods",
        ),
    ],
)
def test_what_is_wrong_with_a_calendar_is_reported_by_field(fields, wrong):
    with pytest.raises(Invalid) as error:
        calendar(**fields)
    assert [e.field for e in error.value.errors] == [wrong]


@pytest.mark.heavy
@given(
    fields=st.fixed_dictionaries(
        {
            "timezone": st.sampled_from(["UTC", "Europe/Berlin", "Pacific/Auckland"]),
            "dates": st.lists(st.sampled_from(["2026-11-25", "11-27", "2026-11-26/2026-12-01"])),
            "weekdays": st.lists(st.sampled_from(["mon", "fri", "sun"]), unique=True),
            "times": st.lists(
                st.sampled_from(["09:00-17:00", "22:00-02:00", "12:00-24:00", "00:00-24:00"])
            ),
            "periods": st.just([{"start": "2026-11-25T20:15:00Z", "end": "2026-11-27T03:30:00Z"}]),
        }
    ),
    minutes=st.integers(0, 10 * 1440 - 1),
)
def test_a_month_shows_the_hours_that_count(fields, minutes):
    spec = calendar(**fields)
    first = instant("2026-11-23").date()
    wall = datetime.combine(first, time()) + timedelta(minutes=minutes)
    hours = dict(named_hours(spec, first, 10))[wall.date()]
    moment = wall.replace(tzinfo=zone_info(spec.timezone))
    assert any(part.start <= wall < part.end for part in hours) is names(spec, moment)


@pytest.mark.parametrize("seed", range(80))
def test_nothing_runs_before_the_moment_up_to_which_a_calendar_is_closed(seed):
    drawn = random.Random(seed)
    spans = ["00:00-24:00", "09:00-17:00", "22:00-02:30", "02:10-02:20", "02:00-03:00"]
    zones = ["UTC", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe"]
    spec = read_calendar(
        {
            "name": "c",
            "timezone": drawn.choice(zones),
            "kind": drawn.choice(["blackout", "allowed"]),
            "times": drawn.sample(spans, drawn.randint(0, 2)),
            "weekdays": drawn.sample(WEEKDAYS, drawn.randint(1, 6)),
        }
    )
    nights = [datetime(2026, *day, tzinfo=UTC) for day in ((3, 28), (10, 24), (10, 31), (12, 24))]
    calendar = Calendar(spec=spec, updated_at=nights[0], updated_by="")
    at = drawn.choice(nights) + timedelta(minutes=drawn.randint(0, 2880))
    if closed_by([calendar], at):
        until = closed_until(spec, at)
        assert until - at > -timedelta(hours=3)
        for minutes in range(0, int((until - at).total_seconds()) // 60, 5)[:1000]:
            assert closed_by([calendar], at + timedelta(minutes=minutes)), minutes
