"""What a person is told beside the times of a schedule."""

from datetime import UTC, datetime

import pytest

from croncord.schedule import clock_change_notes, clock_changes, compile_all, reading_notes

AFTER = datetime(2026, 11, 24, 12, tzinfo=UTC)
BERLIN = "Europe/Berlin"
GAP = "Sun 28 Mar 2027: 02:30 does not exist in Europe/Berlin: "
TWICE = "Sun 31 Oct 2027: 02:30 happens twice in Europe/Berlin: "
QUARTERS_GAP = "Sun 28 Mar 2027: 02:00 to 02:45 do not exist in Europe/Berlin: "
QUARTERS_TWICE = "Sun 31 Oct 2027: 02:00 to 02:45 happen twice in Europe/Berlin: "


@pytest.mark.parametrize(
    ("expr", "zone", "policy", "notes"),
    [
        (
            "30 2 * * *",
            BERLIN,
            "cron",
            [
                GAP + "that run starts at 03:00.",
                TWICE + "this job runs once, the first time (CEST).",
            ],
        ),
        (
            "30 2 * * *",
            BERLIN,
            "every",
            [
                GAP + "that run is skipped.",
                TWICE + "this job runs both times (CEST, then CET).",
            ],
        ),
        (
            "*/15 2 * * *",
            BERLIN,
            "cron",
            [
                QUARTERS_GAP + "these 4 runs are skipped.",
                QUARTERS_TWICE + "each of these 4 runs starts both times (CEST, then CET).",
            ],
        ),
        (
            "*/15 2 * * *",
            BERLIN,
            "once",
            [
                QUARTERS_GAP + "one run at 03:00 replaces these 4 runs.",
                QUARTERS_TWICE + "each of these 4 runs starts once, the first time (CEST).",
            ],
        ),
        # Not touched: away from the change, on other days, in an even rhythm, not on the clock.
        ("30 3 * * *", BERLIN, "cron", []),
        ("30 2 * * 1-5", BERLIN, "cron", []),
        ("*/5 * * * *", BERLIN, "cron", []),
        ("0 * * * *", BERLIN, "every", []),
        ("30 2 * * *", "UTC", "cron", []),
        ("30 2 * * *", "Asia/Tokyo", "cron", []),
        ("@every 1h", BERLIN, "cron", []),
        ("@at 2027-03-28T02:30", BERLIN, "cron", []),
        ("@manual", BERLIN, "cron", []),
        # An even rhythm breaks where the clock moves by half an hour.
        (
            "0 * * * *",
            "Australia/Lord_Howe",
            "cron",
            ["Sun 3 Oct 2027: 02:00 does not exist in Australia/Lord_Howe: that run is skipped."],
        ),
        (
            "15 30 2 28 3 *",
            BERLIN,
            "cron",
            [
                "Sun 28 Mar 2027: 02:30:15 does not exist in Europe/Berlin: that run starts at 03:00."
            ],
        ),
    ],
)
def test_each_clock_change_that_touches_the_job_is_reported_with_what_happens(
    expr, zone, policy, notes
):
    assert clock_change_notes(expr, zone, AFTER, policy) == notes


def test_only_changes_within_the_asked_days_are_reported():
    assert len(clock_change_notes("30 2 * * *", BERLIN, AFTER, until_days=1200)) == 6
    assert clock_change_notes("30 2 * * *", BERLIN, AFTER, until_days=30) == []


def test_a_skipped_day_is_reported_with_its_date():
    before = datetime(2011, 12, 1, tzinfo=UTC)
    assert clock_change_notes("0 6,18 * * *", "Pacific/Apia", before, until_days=60) == [
        "Fri 30 Dec 2011: 06:00 to 18:00 do not exist in Pacific/Apia: these 2 runs are skipped."
    ]


def test_changes_of_several_schedules_are_in_order_and_use_the_words_of_the_run_history():
    union = compile_all(["30 2 * * *", "45 2 * * *"], BERLIN, anchor=AFTER)
    changes = clock_changes(union, AFTER, datetime(2028, 1, 1, tzinfo=UTC))
    assert [(c.reason, c.runs) for c in changes] == [("dst_gap", 1)] * 2 + [("dst_repeat", 1)] * 2
    assert changes[0].instant == datetime(2027, 3, 28, 1, tzinfo=UTC)
    assert changes[0].walls == (datetime(2027, 3, 28, 2, 30),)  # noqa: DTZ001  # a wall time


EITHER = "Runs on days that match either the day of month or the weekday."
BOTH = (
    "Runs on days that match both the day of month and the weekday, because the {} field "
    "begins with *."
)
UNEVEN = "{} in the {} field gives uneven intervals: counting restarts {}."


@pytest.mark.parametrize(
    ("expr", "notes"),
    [
        ("30 2 * * *", []),
        ("*/5 * * * *", []),
        ("0 0 1,15 * 1", [EITHER]),
        ("0 0 1,15 * ?", []),
        (
            "0 0 */2 * 1",
            [
                BOTH.format("day of month"),
                UNEVEN.format("*/2", "day of month", "on the 1st of every month"),
            ],
        ),
        (
            "0 0 1 * */2",
            [BOTH.format("weekday"), UNEVEN.format("*/2", "weekday", "every Sunday")],
        ),
        ("*/7 * * * *", [UNEVEN.format("*/7", "minute", "at 0 every hour")]),
        ("0 */5 * * *", [UNEVEN.format("*/5", "hour", "at 0 every day")]),
        ("0 0 1 */5 *", [UNEVEN.format("*/5", "month", "every January")]),
        ("*/11 * * * * *", [UNEVEN.format("*/11", "second", "at 0 every minute")]),
        ("*/100 * * * *", ["*/100 in the minute field matches only the value 0."]),
        ("0 0 29 2 *", ["Runs only in leap years, on 29 February."]),
        (
            "0 0 29 * *",
            [
                "February is skipped except in leap years; use L to run on the last day of every month."
            ],
        ),
        (
            "0 0 31 * *",
            ["Months without a 31st are skipped; use L to run on the last day of every month."],
        ),
        ("0 0 31 1,3,5 *", []),
        ("0 0 31 * 1", [EITHER]),
        ("0 0 L * *", []),
        ("0 0 31W * *", []),
        (
            "* * * * * *",
            ["Runs 60 times per minute; each run is recorded and its logs are stored."],
        ),
        ("0,30 * * * * *", []),
        ("@every 5s", ["Runs every 5 seconds; each run is recorded and its logs are stored."]),
        ("@every 1m", []),
        ("@manual", []),
        ("@at 2027-01-01T00:00:00Z", []),
        (
            "* 2 * * *",
            [
                "Runs every minute during the specified hours; to run once an hour, write 0 in the minute field."
            ],
        ),
        (
            "H H * * *",
            [
                (
                    "H is a number chosen when the job is created, so the job's actual run times "
                    "will differ from this preview. The job will run just as often."
                )
            ],
        ),
        ("0 0 * MAR THU", []),
    ],
)
def test_what_is_easily_misread_is_said(expr, notes):
    assert reading_notes(expr) == notes


@pytest.mark.parametrize(
    ("expr", "here", "quartz"),
    [
        ("0 15 10 ? * 6L", "Saturday", "Friday"),
        ("0 15 10 ? * 2-6", "Tuesday", "Monday"),
        ("0 15 10 ? * 6#3", "Saturday", "Friday"),
        ("15 10 ? * MON,7", "Sunday", "Saturday"),
    ],
)
def test_a_numeric_weekday_beside_a_question_mark_has_the_quartz_note(expr, here, quartz):
    (note,) = reading_notes(expr)
    assert f"is {here}. Quartz counts from Sunday = 1, so there it is {quartz}." in note


@pytest.mark.parametrize(
    "expr", ["0 15 10 * * 6L", "0 15 10 ? * FRI#3", "0 15 10 ? * */2", "0 15 10 5 * ?", "0 9 ? * 0"]
)
def test_other_weekdays_have_no_quartz_note(expr):
    assert not any("Quartz" in it for it in reading_notes(expr))
