"""Business days, `every`, `roll`, `shift`, `@oncalendar`, `@rrule` and `@after-end`."""

import cProfile
import subprocess
import sys
from datetime import UTC, datetime
from random import Random

import pytest

from croncord.errors import ScheduleError
from croncord.schedule import (
    BusinessCalendar,
    after_end_seconds,
    as_typed,
    check_schedule,
    clock_change_notes,
    expression_lines,
    next_times,
    normalise,
    parse_week,
    reading_notes,
)
from croncord.schedule.english import to_cron
from croncord.schedule.explain import explain
from croncord.text.schedule_syntax import is_after_end, is_extended

AFTER = datetime(2027, 5, 1, tzinfo=UTC)
RULE = "@rrule DTSTART:20270505T070000 RRULE:FREQ="
EXAMPLES = [
    ("0 9 B * *", "05-03 09, 05-04 09", "At 09:00 on business days"),
    (
        "0 9 5b,-2B * ?",
        "05-07 09, 05-28 09",
        "At 09:00 on the 5th and 2nd-last business day of the month",
    ),
    (
        "0 0 9 2B-6B JUN MON,TUE",
        "06-07 09, 06-08 09",
        "At 09:00 on the 2nd to 6th business day of June, but only if it is a Monday or a Tuesday",
    ),
    (
        "0 7 * * MON  Every 2 Weeks\tFROM 2027-05-05",
        "05-17 07, 05-31 07",
        "At 07:00 on Mondays, every 2 weeks from 5 May 2027",
    ),
    (
        "@daily every 10 days from 2027-04-30",
        "05-10 00, 05-20 00",
        "At 00:00, every 10 days from 30 Apr 2027",
    ),
    (
        "0 9 1 * * roll previous-in-month",
        "05-03 09, 06-01 09",
        "At 09:00 on the 1st of the month, moved to the previous business day if it is not one (or the next, to stay in the month)",
    ),
    (
        "0 9 L * * shift +4",
        "05-06 09, 06-04 09",
        "At 09:00 on the last day of the month, shifted 4 business days later",
    ),
    (
        "OnCalendar=mon..fri 05:00 asia/tokyo",
        "05-02 20, 05-03 20",
        "At 05:00 on weekdays (Asia/Tokyo)",
    ),
    (
        "@oncalendar 2027-*~1..4/2",
        "05-29 00, 05-31 00",
        "At 00:00 on the 3rd-last and last day of the month in 2027",
    ),
    (
        "@OnCalendar monthly shift -1",
        "05-31 00, 06-30 00",
        "At 00:00 on the 1st of the month, shifted 1 business day earlier",
    ),
    (
        "DTSTART;TZID=Europe/Berlin:20270505T070000\r\nrrule:freq=monthly; byday=1we\n",
        "05-05 05, 06-02 05",
        "At 07:00 on the 1st Wednesday of the month, from 5 May 2027 (Europe/Berlin)",
    ),
    (
        f"{RULE}MONTHLY;BYDAY=MO,1FR",
        "05-07 07, 05-10 07",
        "At 07:00 on Mondays and the 1st Friday of the month, from 5 May 2027",
    ),
    (
        f"{RULE}WEEKLY;BYDAY=MO,FR;BYSETPOS=1",
        "05-10 07, 05-17 07",
        "At 07:00 on Mondays and Fridays, only the 1st of these days in each week, from 5 May 2027",
    ),
    (
        f"{RULE}DAILY;BYHOUR=6,8,9;COUNT=1 shift +1",
        "05-06 08",
        "At 06:00, 08:00 and 09:00 every day from 5 May 2027, 1 time in total, shifted 1 business day later",
    ),
    (
        f"{RULE}DAILY;UNTIL=20270505",
        "05-05 07",
        "At 07:00 every day from 5 May 2027 until 5 May 2027",
    ),
    (
        "@rrule DTSTART;VALUE=DATE:16010101 FREQ=MONTHLY;INTERVAL=3",
        "07-01 00, 10-01 00",
        "At 00:00 on the 1st day of the month, every 3 months from 1 Jan 1601",
    ),
    ("@After-End 90 minutes", "", "1 hour 30 minutes after the previous scheduled run ends"),
]


@pytest.mark.parametrize(("typed", "times", "description"), EXAMPLES)
def test_times_and_description(typed, times, description):
    expr = as_typed(typed)
    check_schedule(expr, "UTC")
    assert ", ".join(f"{at:%m-%d %H}" for at in next_times(expr, "UTC", AFTER, 2)) == times
    assert explain(expr) == description
    assert is_extended(expr) or is_after_end(expr)


@pytest.mark.parametrize("expr", ["0 9 1 FEB *", "@every 2 d", "@at 2027-01-01 09:00", "@daily"])
def test_plain_syntax_is_not_extended(expr):
    assert not is_extended(expr)
    assert after_end_seconds([expr]) is None


def test_distant_time_follows_its_clock_change():
    times = next_times("@oncalendar Sun 2199-03~1..7 02:30", "Europe/Berlin", AFTER, 2)
    assert times == [datetime(2199, 3, 31, 1, tzinfo=UTC)]


def test_after_end_delay():
    assert after_end_seconds(["@AFTER-END 1h 30m"]) == 5400


@pytest.mark.parametrize(
    ("expr", "message"),
    [
        ("0 9 1,7B * *", "put plain days in a separate schedule"),
        ("0 9 0B * *", "from 1B to 31B"),
        ("0 9 6B-2B * *", "a range must ascend"),
        ("0 9 * * B", "only in the day of month field"),
        ("0 9 7B *", "has 4 fields"),
        ("0 9 * * * /bin/sync -b", "'/bin/sync -b' is not part of a schedule"),
        ("0 9 * * * every 2 weeks", "a start date"),
        ("0 9 * * * every 0 days from 2027-01-01", "0 is not between 1 and 1000"),
        ("0 9 * * * every 2 days from 2027-02-30", "is not a date"),
        ("0 9 1 * * shift +1 roll next", "in this order"),
        ("0 9 1 * * roll forward", "is not one of next, previous"),
        ("0 9 1 * * shift +61", "from +1 to +60"),
        ("@every 1d roll next", "cannot be combined"),
        ("@after 10m", "Dkron"),
        ("@after-end 0s", "@after-end: the time between runs"),
        ("@oncalendar", "is not a calendar event"),
        ("@oncalendar 25:00", "the hour in '25:00' is not valid (0 to 23)"),
        ("@oncalendar 05:00:00.5", "fractions of a second"),
        ("@oncalendar *:*/5", "*:0/15"),
        ("@oncalendar 05:00 Europe/Berln", "did you mean Europe/Berlin"),
        ("@rrule FREQ=DAILY", "DTSTART is required"),
        (f"{RULE}HOURLY", "FREQ must be one of DAILY"),
        (f"{RULE}DAILY;INTERVAL=0", "INTERVAL: '0' is not a number from 1"),
        (f"{RULE}DAILY;COUNT=1;UNTIL=20280101", "cannot be combined"),
        (f"{RULE}WEEKLY;BYDAY=2MO", "requires FREQ=MONTHLY"),
        (f"{RULE}MONTHLY;BYHOUR=1,2;BYSETPOS=1", "only one time of day"),
        (f"{RULE}DAILY EXDATE:20270506T070000", "skip dates with a calendar"),
        ("0 9 24B * *", "never runs: no month has a matching business day"),
        ("0 9 B * SUN", "never runs: no month has a matching business day"),
        ("0 9 30 2 * roll next", "never runs: no date matches"),
        ("0 9 * * MON every 7 days from 2027-05-05", "never runs: none of its dates"),
        ("@oncalendar Mon 2027-05-05", "never runs: no date matches"),
        (f"{RULE}DAILY;BYMONTH=2;BYMONTHDAY=30", "never runs: no date matches"),
        (f"{RULE}DAILY;UNTIL=20270505T060000Z", "never runs: UNTIL is before"),
        (
            "@oncalendar Sun *-03~1..7 02:30 Europe/Berlin",
            "daylight saving time starts in Europe/Berlin",
        ),
    ],
)
def test_invalid_expression_is_rejected_with_its_cause(expr, message):
    with pytest.raises(ScheduleError) as caught:
        check_schedule(expr, "UTC", "skip")
    [error] = caught.value.errors
    assert error.field == "schedule"
    assert message in error.message


@pytest.mark.heavy
@pytest.mark.parametrize("count", [1500, pytest.param(60_000, marks=pytest.mark.slow)])
def test_mistyped_expression_is_rejected_or_fully_usable(count):
    random = Random(count)
    for _ in range(count):
        text = random.choice(EXAMPLES)[0]
        for _ in range(random.randint(1, 2)):
            at = random.randrange(len(text) + 1)
            typo = random.choice([*"0199 ,;:=-+*/~.BZH@\t", "", "..", "53", "0000", "9999"])
            text = text[:at] + typo + text[at + random.choice([0, len(typo), 3]) :]
        expr = as_typed(text)
        try:
            canonical = normalise(expr)
        except ScheduleError:
            continue
        assert normalise(canonical) == canonical
        assert explain(expr)
        reading_notes(expr)
        assert all(at > AFTER for at in next_times(expr, "Europe/Berlin", AFTER, 2))


@pytest.mark.parametrize(
    ("expr", "note"),
    [
        ("0 9 * * FRI/2", "`FRI every 2 weeks from YYYY-MM-DD`"),
        ("@oncalendar 03:00,15:00", "minutes 00 and 15 of hour 03"),
        ("@oncalendar Fri *-*-13", "both the date and the weekday"),
        ("@oncalendar daily UTC", "Times are in UTC"),
        ("0 9 31 * * roll previous", "Months without a 31st are skipped"),
        ("0 9 22B * *", "fewer than 22 business days"),
        (f"{RULE}WEEKLY;BYDAY=MO", "DTSTART does not match"),
    ],
)
def test_reading_note(expr, note):
    [found] = reading_notes(expr)
    assert note in found


@pytest.mark.parametrize(("event", "runs"), [("hourly", 2), ("*:00", 2), ("0..23:00", 1)])
def test_default_policy_repeats_only_wildcard_events(event, runs):
    after = datetime(2027, 10, 30, 23, 30, tzinfo=UTC)
    times = next_times(f"@oncalendar {event}", "Europe/Berlin", after, 2)
    assert sum(at.hour < 2 for at in times) == runs


def test_clock_change_note_names_the_moved_day_and_the_zone_of_the_expression():
    business = BusinessCalendar(parse_week("SUN-THU"))
    expr = "@oncalendar *-03-24 02:30 Europe/Berlin roll next"
    assert clock_change_notes(expr, "UTC", AFTER, business=business) == [
        "Sun 26 Mar 2028: 02:30 does not exist in Europe/Berlin: that run starts at 03:00."
    ]


@pytest.mark.parametrize(
    ("english", "expr"),
    [
        ("last business day of the month at 6pm", "0 18 -1B * *"),
        ("3rd and 2nd last working days of each month 7:30", "30 7 3B,-2B * *"),
        ("every business day at 9am", "0 9 B * *"),
        ("every 15 minutes on business days", "*/15 * B * *"),
    ],
)
def test_english_business_days(english, expr):
    assert to_cron(english) == expr


def test_lines_of_a_pasted_rule_stay_together():
    text = "@daily\nDTSTART:1\nRRULE:A\n\n@rrule DTSTART:2\nrrule:B\n0 9 B * *"
    assert expression_lines(text) == [
        "@daily",
        "DTSTART:1 RRULE:A",
        "@rrule DTSTART:2 rrule:B",
        "0 9 B * *",
    ]


def test_working_week():
    assert parse_week("Sunday - thu") == {6, 0, 1, 2, 3}
    assert parse_week("MON, WED..FRI") == {0, 2, 3, 4}
    for text in ("", "1-5", "MON-", "MON-WED-FRI"):
        with pytest.raises(ScheduleError, match="is not a working week"):
            parse_week(text)


@pytest.mark.parametrize(
    "expr",
    [
        "@rrule DTSTART:00010101 RRULE:FREQ=DAILY;BYMONTH=4;BYMONTHDAY=31",
        "@rrule DTSTART:19700101 RRULE:FREQ=DAILY;BYHOUR=1,2,3;COUNT=99999999",
        f"{RULE}WEEKLY;BYDAY=MO;BYSETPOS=2",
        "@oncalendar Mon *-02-30 *:*:*",
        "* * * * * * roll next-in-month shift -60",
        "0 9 1B * *",
    ],
)
def test_search_is_bounded_even_if_every_day_is_a_holiday(expr):
    business = BusinessCalendar(parse_week("MON-SUN"), lambda _: True)
    with cProfile.Profile() as profile:
        next_times(expr, "UTC", AFTER, 5, business=business)
    assert sum(it.callcount for it in profile.getstats()) < 1_000_000


def test_plain_cron_loads_neither_library():
    code = (
        "import sys, croncord.schedule.explain as it; it.explain('@daily');"
        "assert not {'oncalendar', 'dateutil.rrule'} & set(sys.modules)"
    )
    subprocess.run([sys.executable, "-c", code], check=True)
