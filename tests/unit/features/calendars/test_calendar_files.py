"""Calendar files on their way in: their bytes, and the process that reads them."""

from datetime import UTC, datetime

import pytest

from croncord.errors import Invalid
from croncord.features.calendars.ical import read_periods
from croncord.features.calendars.ical_files import calendar_text
from croncord.features.calendars.ical_reader import CalendarReader
from croncord.service.large_inputs import LargeInputs

NOW = datetime(2026, 12, 18, tzinfo=UTC)
HOLIDAY = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nSUMMARY:Allerheiligé\nDTSTART;VALUE=DATE:20271101\n{}END:VEVENT\nEND:VCALENDAR\n"


@pytest.mark.parametrize("end", [b"\n", b"\r\n"])
def test_a_line_may_be_folded_inside_a_character(end):
    plain = HOLIDAY.format("").encode().replace(b"\n", end)
    folded = plain.replace("é".encode(), b"\xc3" + end + b" \xa9")
    assert f"Allerheiligé{end.decode()} " in calendar_text(folded)
    assert calendar_text(plain) == plain.decode()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "latin-1", "cp850"])
def test_the_dates_are_read_in_any_encoding(encoding):
    (period,) = read_periods(calendar_text(HOLIDAY.format("").encode(encoding)), "UTC", NOW)
    assert period.start == datetime(2027, 11, 1, tzinfo=UTC)


async def test_a_file_is_read_in_a_process_of_its_own():
    (period,) = await CalendarReader(LargeInputs()).periods(HOLIDAY.format("").encode(), "UTC", NOW)
    assert period.start == datetime(2027, 11, 1, tzinfo=UTC)


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize(
    "rule",
    [
        "FREQ=SECONDLY",
        "FREQ=DAILY;BYMONTH=2;BYMONTHDAY=30",
        "FREQ=DAILY;COUNT=3;BYMONTH=2;BYMONTHDAY=30",
    ],
)
async def test_an_endless_series_is_given_up(rule):
    with pytest.raises(Invalid, match="line 2: the recurrence rule of this event takes too long"):
        await CalendarReader(LargeInputs()).periods(
            HOLIDAY.format(f"RRULE:{rule}\n").encode(), "UTC", NOW
        )
