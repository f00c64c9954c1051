"""English schedules are translated exactly or rejected."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.domain.jobs.validation import read_job
from croncord.errors import Invalid, ScheduleError
from croncord.schedule import check_schedule
from croncord.schedule.english import to_cron

TRANSLATIONS = {
    "weekdays 8:00": "0 8 * * 1-5",
    "Every day at 2:30.": "30 2 * * *",
    "at 6 p.m. on weekends": "0 18 * * 0,6",
    "daily at midnight": "0 0 * * *",
    "daily 12am and 12pm": "0 0,12 * * *",
    "mon, wed 6pm": "0 18 * * 1,3",
    "Mondays, Tuesdays, and Fridays at noon": "0 12 * * 1,2,5",
    "Friday to Monday 23:59": "59 23 * * 0,1,5,6",
    "weekly on sunday 4:05": "5 4 * * 0",
    "every 15 minutes": "*/15 * * * *",
    "every 120 min": "0 */2 * * *",
    "every 10s": "*/10 * * * * *",
    "every minute on mon-fri": "* * * * 1-5",
    "hourly at :05": "5 * * * *",
    "1st of the month 03:00": "0 3 1 * *",
    "monthly on the 1st and 15th at 9am": "0 9 1,15 * *",
    "last day of each month 22:00": "0 22 L * *",
    "second tuesday of the month 9:00": "0 9 * * 2#2",
    "last fri of the month 9:00": "0 9 * * 5L",
    "manual": "@manual",
}
REFUSALS = {
    "daily": "no time of day",
    "every day at 8": "no time of day",
    "8:00": "which days",
    "every 7 minutes": "@every 7m",
    "every 0 minutes": "must not be 0",
    "every 24 hours": "needs a time of day",
    "every second monday": "ambiguous",
    "every second monday 8:00": "not a day",
    "every 2nd day of the month 8:00": "a date or an interval",
    "every 2 days at 8:00": "not a day",
    "friday midnight": "start or the end",
    "daily 2:30 and 6:30pm": "needs am or pm",
    "daily 8:00 and 17:30": "one schedule per line",
    "daily 24:00": "not a time of day",
    "daily 13pm": "not a time of day",
    "daily 8:00 UTC": "nothing else",
    "mon 8:00, tue 9:00": "nothing else",
    "weekdays except friday 8:00": "not a day",
    "every 5 minutes 9:00-17:00": "range of hours",
    "every 15 minutes from 9 to 17 on weekdays": "range of hours",
    "every hour between 9am and 5pm": "range of hours",
    "32nd of the month 8:00": "from 1 to 31",
}


@pytest.mark.parametrize(("text", "cron"), TRANSLATIONS.items())
def test_english_is_translated(text, cron):
    assert to_cron(text) == cron
    check_schedule(cron, "UTC")


@pytest.mark.parametrize(("text", "cause"), REFUSALS.items())
def test_unclear_english_is_rejected_with_examples(text, cause):
    with pytest.raises(ScheduleError, match=f"{cause}.*Examples"):
        to_cron(text)


@pytest.mark.parametrize("expr", ["H H(1-5) 1 JAN MON", "0 xx * * *", "@at 2027-01-01 08:00", ""])
def test_other_expressions_are_unchanged(expr):
    assert to_cron(expr) == expr


@given(st.lists(st.sampled_from(" ".join(TRANSLATIONS | REFUSALS).split()), max_size=5))
def test_every_translation_is_a_valid_schedule(words):
    text = " ".join(words)
    try:
        cron = to_cron(text)
    except ScheduleError:
        return
    if cron != text:
        check_schedule(cron, "UTC")


def test_job_validation_names_the_cron_expression():
    with pytest.raises(Invalid, match=r"write `0 8 \* \* 1-5`"):
        read_job({"name": "a", "script": "true", "schedule": "weekdays 8:00"})
