"""When a host was off, from its records of earlier boots."""

import pytest

from croncord.node.host import boots
from croncord.protocol.vitals import OFF_PERIODS_MAX


@pytest.mark.parametrize(
    ("recorded", "periods"),
    [
        ([], ((0, 900),)),
        ([(100, 200), (901, 950)], ((0, 100), (201, 900))),
        ([(100, 300), (102, 110), (899, 950)], ((0, 100), (301, 899))),
        ([(0, 5), (5000, 6000)], ((0, 900),)),
    ],
)
def test_a_host_was_off_between_its_boots(recorded, periods):
    assert boots.off_periods(recorded, 900) == periods


def test_only_the_last_boots_are_reported():
    periods = boots.off_periods([(it, it + 5) for it in range(10, 900, 10)], 900)
    assert (len(periods), periods[0], periods[-1]) == (OFF_PERIODS_MAX, (0, 830), (896, 900))


def test_a_rotated_and_truncated_wtmp_is_read(tmp_path, monkeypatch):
    monkeypatch.setattr(boots, "WTMP", tmp_path / "wtmp")
    assert boots.wtmp_boots() == []
    records = [(7, 10), (1, 20), (2, 50), (7, 60), (0, 0), (2, 90)]
    boots.WTMP.write_bytes(b"".join(boots.UTMP.pack(*it) for it in records) + b"cut")
    assert boots.wtmp_boots() == [(10, 20), (50, 60), (90, 90)]


@pytest.mark.parametrize("separator", [" ", "—"])
def test_both_formats_of_journalctl_are_read(tmp_path, monkeypatch, separator):
    (tmp_path / "id").mkdir()
    (tmp_path / "id/system.journal").touch()
    line = f" -1 97e0 Thu 1970-01-01 00:01:00 UTC{separator}Thu 1970-01-01 00:02:00 UTC"
    (tmp_path / "journalctl").write_text(f"#!/bin/sh\necho '{line}'\n")
    (tmp_path / "journalctl").chmod(0o755)
    monkeypatch.setattr(boots, "JOURNAL", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert boots.journal_boots() == [(60, 120)]
