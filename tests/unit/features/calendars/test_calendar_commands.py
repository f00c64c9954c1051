import json

import pytest

from tests.support.servers.notification_sinks import http_sink


def test_a_calendar_is_set_shown_listed_and_deleted(croncord, node):
    status, out, err = croncord(
        "calendar", "set", "office", "--allowed", "--weekday", "mon", "--time", "09:00-17:00",
        "--tz", "Europe/Berlin",
    )  # fmt: skip
    assert (status, err) == (0, "")
    assert out.startswith("office: jobs run only during these times.\n")
    assert node.state.calendars["office"].spec.times == ("09:00-17:00",)
    assert "mon; 09:00-17:00" in croncord("calendar", "list")[1]
    assert json.loads(croncord("calendar", "show", "office", "--json")[1])["weekdays"] == ["mon"]
    assert croncord("calendar", "delete", "office")[:2] == (0, "Deleted office.\n")
    assert croncord("calendar", "show", "office")[0] == 5


@pytest.mark.heavy
def test_a_calendar_file_is_imported(croncord, tmp_path):
    path = tmp_path / "holidays.ics"
    path.write_text(
        "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;VALUE=DATE:20200704\nRRULE:FREQ=YEARLY\n"
        "END:VEVENT\nEND:VCALENDAR\n"
    )
    status, out, _ = croncord("calendar", "import", "holidays", str(path))
    assert (status, out.splitlines()[0]) == (0, "holidays: jobs do not run during these times.")
    assert "period" in out
    path.write_bytes(path.read_bytes().replace(b"RRULE", b"SUMMARY:\xff\nRRULE"))
    assert croncord("calendar", "import", "holidays", str(path))[0] == 0
    path.write_text("BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:soon\nEND:VEVENT\nEND:VCALENDAR\n")
    status, _, err = croncord("calendar", "import", "holidays", str(path))
    assert (status, f"{path}: line 3: 'SOON' cannot be parsed" in err) == (2, True)


def test_holidays_follow_a_new_time_zone(croncord, node, tmp_path):
    path = tmp_path / "holidays.ics"
    path.write_text(
        "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;VALUE=DATE:20200704\nRRULE:FREQ=YEARLY\n"
        "END:VEVENT\nEND:VCALENDAR\n"
    )
    croncord("calendar", "import", "holidays", str(path), "--allowed")
    assert croncord("calendar", "edit", "holidays", "--tz", "Asia/Tokyo")[0] == 0
    spec = node.state.calendars["holidays"].spec
    assert (spec.kind, spec.timezone) == ("allowed", "Asia/Tokyo")
    assert {f"{it.start:%m-%d %H}/{it.end:%m-%d %H}" for it in spec.periods} == {
        "07-03 15/07-04 15"
    }


def test_a_calendar_is_read_from_a_url(croncord, tmp_path):
    path = tmp_path / "address"
    with http_sink() as server:
        path.write_text(f"{server.url}\n")
        server.body = (
            b"BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;VALUE=DATE:20200704\nRRULE:FREQ=YEARLY\n"
            b"END:VEVENT\nEND:VCALENDAR\n"
        )
        status, out, _ = croncord("calendar", "follow", "holidays", "--file", str(path))
        assert (status, "synced from" in out, "secret-path" in out) == (0, True, False)
        assert "from http://127.0.0.1" in croncord("calendar", "list")[1]
        server.status = 404
        status, _, err = croncord("calendar", "follow", "holidays", "--file", str(path))
        assert (status, "responded with HTTP 404" in err) == (2, True)
