"""Calendars as Outlook, Exchange, Google, Apple, Thunderbird and Nextcloud write them."""

from datetime import UTC, datetime, timedelta

import pytest
from dateutil.rrule import rrulestr
from hypothesis import given
from hypothesis import strategies as st

from croncord.domain.calendar_model import PERIODS_MAX
from croncord.errors import Invalid
from croncord.features.calendars.ical import AHEAD, BACK, read_periods

NOW = datetime(2026, 12, 18, tzinfo=UTC)
LONG_AGO = datetime.fromisoformat("1985-01-01")
BERLIN = "Europe/Berlin"


def calendar(*components):
    return "\r\n".join(
        ["BEGIN:VCALENDAR", *(it for part in components for it in part), "END:VCALENDAR"]
    )


def event(*lines):
    return ("BEGIN:VEVENT", "UID:1@example.com", *lines, "END:VEVENT")


def zone(name):
    """Return a zone as Windows programs define it: with the rules of today since 1601."""
    return (
        "BEGIN:VTIMEZONE",
        f"TZID:{name}",
        *("BEGIN:STANDARD", "DTSTART:16010101T030000", "TZOFFSETFROM:+0200", "TZOFFSETTO:+0100"),
        *("RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=10", "END:STANDARD"),
        *("BEGIN:DAYLIGHT", "DTSTART:16010101T020000", "TZOFFSETFROM:+0100", "TZOFFSETTO:+0200"),
        *("RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=3", "END:DAYLIGHT"),
        "END:VTIMEZONE",
    )


def periods(*components, timezone=BERLIN, year=2027):
    found = read_periods(calendar(*components), timezone, NOW)
    return [f"{p.start:%m-%dT%H:%M}/{p.end:%m-%dT%H:%M}" for p in found if p.end.year == year]


def begin(text, zone=BERLIN, hours=1):
    start = datetime.fromisoformat(text)
    end = start + timedelta(hours=hours)
    return (f"DTSTART;TZID={zone}:{start:%Y%m%dT%H%M%S}", f"DTEND;TZID={zone}:{end:%Y%m%dT%H%M%S}")


NINE = begin("2027-01-04 09:00")
WEEKLY = event(*NINE, "RRULE:FREQ=WEEKLY;COUNT=3")
MONDAYS = ["01-04T08:00/01-04T09:00", "01-11T08:00/01-11T09:00", "01-18T08:00/01-18T09:00"]


@pytest.mark.parametrize(
    ("lines", "found"),
    [
        (["DTSTART;VALUE=DATE:20270101"], ["12-31T23:00/01-01T23:00"]),
        (
            ["DTSTART;VALUE=DATE:20270105", "DTEND;VALUE=DATE:20270107"],
            ["01-04T23:00/01-06T23:00"],
        ),
        # Some programs end a whole day on itself.
        (
            ["DTSTART;VALUE=DATE:20270101", "DTEND;VALUE=DATE:20270101"],
            ["12-31T23:00/01-01T23:00"],
        ),
        (["DTSTART:20270301T100000Z", "DTEND:20270301T113000Z"], ["03-01T10:00/03-01T11:30"]),
        (["DTSTART:20270301T100000", "DURATION:PT1H"], ["03-01T09:00/03-01T10:00"]),
        (["DTSTART:20270104T080000Z", "DURATION:+PT2H"], ["01-04T08:00/01-04T10:00"]),
        (
            ['DTSTART;X="a:b";TZID=America/New_York:20270301T100000', "DURATION:PT1H"],
            ["03-01T15:00/03-01T16:00"],
        ),
        (
            ["DTSTART;TZID=Europe/Berlin:20270104T090000", "DTEND:20270104T100000Z"],
            ["01-04T08:00/01-04T10:00"],
        ),
        (
            [
                "DTSTART;TZID=America/New_York:20270104T080000",
                "DTEND;TZID=Europe/Berlin:20270104T160000",
            ],
            ["01-04T13:00/01-04T15:00"],
        ),
        (["DTSTART;VALUE=DATE:20270101", "STATUS:CANCELLED"], []),
        (["DTSTART:20270301T100000Z"], []),
        (
            ["DTSTART:20270301T100000Z", "DUR", " ATION:PT", "\t1H"],
            ["03-01T10:00/03-01T11:00"],
        ),
        (
            ["DTSTART;VALUE=DATE:20270105", "BEGIN:VALARM", "DURATION:PT1H", "END:VALARM"],
            ["01-04T23:00/01-05T23:00"],
        ),
    ],
)
def test_an_event_is_when_it_says(lines, found):
    assert periods(event(*lines)) == found


@pytest.mark.parametrize(
    "name",
    [
        "W. Europe Standard Time",
        "/mozilla.org/20050126_1/Europe/Berlin",
        "Customized Time Zone",
        '"(UTC+01:00) Amsterdam, Berlin, Bern, Rome, Stockholm, Vienna"',
    ],
)
def test_a_zone_is_known_by_other_names_or_by_the_rules_in_the_file(name):
    winter, summer = (event(*begin(f"2027-{month}-05 08:00", name, 10)) for month in ("01", "07"))
    found = ["01-05T07:00/01-05T17:00", "07-05T06:00/07-05T16:00"]
    assert periods(zone(name.strip('"')), winter, summer) == found


@pytest.mark.parametrize(
    ("lines", "found"),
    [
        ([*NINE, "RRULE:FREQ=WEEKLY;BYDAY=MO;UNTIL=20270118T080000Z"], MONDAYS),
        ([*NINE, "RRULE:FREQ=WEEKLY;BYDAY=MO;UNTIL=20270118T075959Z"], MONDAYS[:2]),
        ([*NINE, "RRULE:FREQ=WEEKLY;UNTIL=20270118"], MONDAYS),
        ([*NINE, "RRULE:FREQ=WEEKLY;COUNT=3", "EXDATE:20270111T080000Z"], MONDAYS[::2]),
        ([*NINE, "RRULE:FREQ=WEEKLY;COUNT=3", "EXDATE;VALUE=DATE:20270111"], MONDAYS[::2]),
        (
            [*NINE, "RRULE:FREQ=WEEKLY;COUNT=3", "EXDATE:20270104T080000Z,20270118T080000Z"],
            MONDAYS[1:2],
        ),
        # West of Greenwich the last evening is the next day in UTC already.
        (
            [
                *begin("2027-01-04 02:00", "America/New_York"),
                "RRULE:FREQ=DAILY;UNTIL=20270106T045959Z",
            ],
            ["01-04T07:00/01-04T08:00", "01-05T07:00/01-05T08:00"],
        ),
        (
            [*begin("2027-01-04 08:00", "Asia/Tokyo"), "RRULE:FREQ=DAILY;UNTIL=20270104T230000Z"],
            ["01-03T23:00/01-04T00:00", "01-04T23:00/01-05T00:00"],
        ),
        (
            ["DTSTART;VALUE=DATE:20270104", "RRULE:FREQ=DAILY;UNTIL=20270105"],
            ["01-03T23:00/01-04T23:00", "01-04T23:00/01-05T23:00"],
        ),
        (
            [*NINE, "RDATE;VALUE=PERIOD:20270110T080000Z/20270110T120000Z,20270112T080000Z/PT3H"],
            [MONDAYS[0], "01-10T08:00/01-10T12:00", "01-12T08:00/01-12T11:00"],
        ),
        ([*NINE, "RDATE:20270111T080000Z", "RDATE;VALUE=DATE:20270118"], MONDAYS),
        # A series keeps its hour when clocks change.
        (
            [*begin("2027-03-27 08:00"), "RRULE:FREQ=DAILY;COUNT=2"],
            ["03-27T07:00/03-27T08:00", "03-28T06:00/03-28T07:00"],
        ),
        (
            ["DTSTART:20270104T080000Z", "DURATION:PT10M", "RRULE:FREQ=HOURLY;COUNT=2"],
            ["01-04T08:00/01-04T08:10", "01-04T09:00/01-04T09:10"],
        ),
        # Old series go on: a holiday, a birthday without its year, one that has ended.
        (["DTSTART;VALUE=DATE:19700106", "RRULE:FREQ=YEARLY"], ["01-05T23:00/01-06T23:00"]),
        (["DTSTART;VALUE=DATE:16040301", "RRULE:FREQ=YEARLY"], ["02-28T23:00/03-01T23:00"]),
        (["DTSTART;VALUE=DATE:19710101", "RRULE:FREQ=DAILY;UNTIL=19991231"], []),
    ],
)
def test_a_series_is_worked_out(lines, found):
    assert periods(event(*lines)) == found


@pytest.mark.parametrize("instead_of", [";TZID=Europe/Berlin:20270111T090000", ":20270111T080000Z"])
def test_one_event_of_a_series_may_be_moved_or_cancelled(instead_of):
    moved = event(f"RECURRENCE-ID{instead_of}", *begin("2027-01-12 14:00"))
    assert periods(WEEKLY, moved) == [MONDAYS[0], "01-12T13:00/01-12T14:00", MONDAYS[2]]
    cancelled = event(f"RECURRENCE-ID{instead_of}", *NINE, "STATUS:CANCELLED")
    assert periods(cancelled, WEEKLY) == MONDAYS[::2]
    series = event(*NINE, "RRULE:FREQ=WEEKLY;COUNT=3", "EXDATE:20270111T080000Z")
    assert periods(series, moved) == MONDAYS[::2]


LATER = "RECURRENCE-ID;RANGE=THISANDFUTURE:20270111T080000Z"


def test_an_event_may_change_all_later_ones_of_its_series():
    two_hours = ["DTSTART;TZID=Europe/Berlin:20270112T140000", "DURATION:PT2H"]
    moved = event(LATER, *two_hours)
    later = ["01-12T13:00/01-12T15:00", "01-19T13:00/01-19T15:00"]
    assert periods(WEEKLY, moved) == [MONDAYS[0], *later]
    single = event("RECURRENCE-ID:20270118T080000Z", *begin("2027-01-18 09:00"))
    assert periods(single, moved, WEEKLY) == [MONDAYS[0], later[0], MONDAYS[2]]
    assert periods(WEEKLY, event(LATER, *NINE, "STATUS:CANCELLED")) == MONDAYS[:1]


def test_past_events_take_no_room_from_those_to_come():
    daily = [
        event(*begin(f"2026-01-01 {hour:02}:00"), "RRULE:FREQ=DAILY;UNTIL=20261217")
        for hour in range(24)
    ]
    assert len(periods(WEEKLY, *daily)) == 3
    assert len(read_periods(calendar(WEEKLY, *daily), BERLIN, NOW)) == PERIODS_MAX


@pytest.mark.parametrize(
    ("lines", "line", "words"),
    [
        (["DTSTART:yesterday"], 4, "'YESTERDAY' cannot be parsed"),
        (["DTSTART;TZID=Mars/Olympus:20270301T100000"], 4, "'Mars/Olympus' is unknown"),
        ([*NINE, "RRULE:FREQ=DAILY;NONSENSE=1"], 6, "cannot be parsed"),
        ([*NINE, "RRULE:FREQ=DAILY;INTERVAL=0"], 6, "INTERVAL must be at least 1"),
        ([*NINE, "RRULE:COUNT=3"], 6, "cannot be parsed"),
        (["DTSTART:20270301T100000Z", "DURATION:a while"], 5, "cannot be parsed"),
        (["DTSTART:20270301T100000Z", "DURATION:20270301"], 5, "is not a duration such as PT2H"),
        (
            ["DTSTART:20270301T100000Z", "DURATION:PT1H", "RRULE:FREQ=HOURLY"],
            2,
            "exceeds the limit of 5,000 periods",
        ),
        (["RECURRENCE-ID;RANGE=THISANDPRIOR:20270111T080000Z", *NINE], 4, "is not supported"),
        (
            ["DTSTART:20270301T100000Z", "DTEND;TZID=Asia/Tokyo:00010101T000000"],
            2,
            "cannot determine the time",
        ),
        (["END:VTODO"], 4, "expected END:VEVENT, found END:VTODO"),
    ],
)
def test_what_cannot_be_read_is_reported_with_its_line(lines, line, words):
    with pytest.raises(Invalid) as error:
        periods(event(*lines))
    (wrong,) = error.value.errors
    assert wrong.message.startswith(f"line {line}: ")
    assert words in wrong.message


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("<html>", "line 1: a calendar must begin with BEGIN:VCALENDAR"),
        ("", "text: is empty"),
        ("BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20270101", "line 3: the file is truncated"),
    ],
)
def test_what_is_no_whole_calendar_is_refused(text, words):
    with pytest.raises(Invalid, match=words):
        read_periods(text, "UTC", NOW)


@pytest.mark.parametrize("before", ["\n", "\ufeff"])
def test_what_may_stand_before_a_calendar_is_passed_over(before):
    assert read_periods(before + calendar(event(*NINE)), "UTC", NOW)


@pytest.mark.full
@pytest.mark.heavy
@given(
    rule=st.sampled_from(
        [
            *("FREQ=DAILY", "FREQ=WEEKLY", "FREQ=WEEKLY;BYDAY=MO,SA;WKST=SU", "FREQ=MONTHLY"),
            *("FREQ=MONTHLY;BYDAY=-1FR", "FREQ=YEARLY", "FREQ=YEARLY;BYMONTH=2;BYDAY=2TU"),
        ]
    ),
    interval=st.integers(1, 13),
    start=st.datetimes(LONG_AGO, NOW.replace(tzinfo=None)),
)
def test_an_old_series_continues_as_if_computed_from_its_beginning(rule, interval, start):
    start = start.replace(microsecond=0)
    rule = f"{rule};INTERVAL={interval}"
    lines = (f"DTSTART:{start:%Y%m%dT%H%M%S}Z", "DURATION:PT1H", f"RRULE:{rule}")
    found = {it.start for it in read_periods(calendar(event(*lines)), "UTC", NOW)}
    after, until = (NOW - BACK).replace(tzinfo=None), (NOW + AHEAD).replace(tzinfo=None)
    times = {start, *rrulestr(rule, dtstart=start).between(LONG_AGO, until)}
    assert found == {
        time.replace(tzinfo=UTC) for time in times if after - timedelta(hours=1) < time < until
    }


@pytest.mark.parametrize(
    "lines",
    [
        ["RRULE:FREQ=WEEKLY;COUNT=3", "RRULE:", "EXDATE:", "RDATE;VALUE=DATE:", "RECURRENCE-ID: "],
        ["RRULE:FREQ=WEEKLY;COUNT=3;BYMONTH=;INTERVAL=;X-END=NEVER"],
        ["RRULE:FREQ=WEEKLY;COUNT=-1;UNTIL=20270119"],
        ["RRULE:FREQ=WEEKLY;COUNT=0;UNTIL=20270119"],
        ["RRULE:FREQ=WEEKLY;COUNT=4", "EXDATE:20270125T080000Z,", "SEQUENCE:first"],
        ["RRULE:FREQ=DAILY;COUNT=20", "EXRULE:FREQ=WEEKLY;BYDAY=TU,WE,TH,FR,SA,SU"],
    ],
)
def test_series_as_providers_write_them(lines):
    assert periods(event(*NINE, *lines)) == MONDAYS


def test_a_negative_count_is_named():
    with pytest.raises(Invalid, match="COUNT must be at least 1"):
        periods(event(*NINE, "RRULE:FREQ=WEEKLY;COUNT=-2"))


@pytest.mark.parametrize("order", [1, -1])
def test_only_the_newest_version_of_an_event_counts(order):
    older = event(*NINE, "RRULE:FREQ=WEEKLY;COUNT=5", "EXDATE:20270111T080000Z", "SEQUENCE:9")
    newer = event(*NINE, "RRULE:FREQ=WEEKLY;COUNT=3", "SEQUENCE:10")
    assert periods(*[older, newer][::order]) == MONDAYS
    assert periods(*[WEEKLY, event("STATUS:CANCELLED", "SEQUENCE:1")][::order]) == []


def test_an_override_has_its_own_versions():
    second = "RECURRENCE-ID:20270111T080000Z"
    older = event(second, *begin("2027-01-12 09:00"), "SEQUENCE:1")
    newer = event(second, *begin("2027-01-13 09:00"), "SEQUENCE:2")
    assert periods(WEEKLY, older, newer) == [MONDAYS[0], "01-13T08:00/01-13T09:00", MONDAYS[2]]


def test_events_that_are_not_versions_of_each_other_all_count():
    later = begin("2027-01-11 09:00")
    assert periods(event(*NINE), event(*later)) == MONDAYS[:2]
    without_uid = ("BEGIN:VEVENT", *NINE, "END:VEVENT")
    assert periods(without_uid, ("BEGIN:VEVENT", *later, "SEQUENCE:3", "END:VEVENT")) == MONDAYS[:2]
