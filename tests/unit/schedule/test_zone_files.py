"""The host's time zone rules are used only if they are newer and intact."""

import zoneinfo
from datetime import UTC, datetime

import pytest

from croncord.schedule import next_times, tzdata_version
from croncord.schedule.zone_files import bundled_release, newer_host_release, parse_zone
from croncord.schedule.zones import RULES, offsets_differ
from tests.support.zone_data import own_zone_rules, write_release, zone_file  # noqa: F401

pytestmark = pytest.mark.usefixtures("own_zone_rules")
NOW = datetime(2027, 1, 1, tzinfo=UTC)


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(zoneinfo, "TZPATH", (str(tmp_path / "missing"), str(tmp_path)))
    return tmp_path


def noon_in(zone):
    RULES.use_host(newer_host_release())
    return {it.hour for it in next_times("0 12 * * *", zone, NOW, 3)}


@pytest.mark.parametrize("version", ["2020a", "unknown", "", bundled_release().version])
def test_other_releases_are_ignored(host, version):
    write_release(host, version, {"Asia/Tokyo": "UTC"})
    assert noon_in("Asia/Tokyo") == {3}


def test_newer_release_replaces_compiled_schedules_and_adds_zones_and_aliases(host):
    assert noon_in("Asia/Tokyo") == {3}
    write_release(host, "2099a-rearguard", {"Asia/Tokyo": "UTC", "Asia/New": "UTC"})
    with (host / "tzdata.zi").open("a") as index:
        index.write("L Asia/Tokyo Japan\n")
    assert noon_in("Asia/Tokyo") == noon_in("Asia/New") == noon_in("Japan") == {12}
    assert noon_in("Asia/Seoul") == {3}
    assert tzdata_version() == "2099a"


def test_damaged_file_gives_the_bundled_rules(host):
    write_release(host, "2099a", {"Asia/Tokyo": "UTC"})
    (host / "Asia/Tokyo").write_bytes(b"")
    assert noon_in("Asia/Tokyo") == {3}
    assert RULES.local_file("Asia/Tokyo").version == bundled_release().version


def test_every_truncation_is_detected():
    data = zone_file("Europe/Berlin")
    for size in range(len(data)):
        with pytest.raises(ValueError, match="Europe/Berlin"):
            parse_zone("Europe/Berlin", data[:size])


@pytest.mark.parametrize(("other", "differs"), [("Europe/Paris", False), ("Africa/Lagos", True)])
def test_only_recent_and_coming_offsets_count_as_a_change(other, differs):
    files = zone_file("Europe/Berlin"), zone_file(other)
    assert offsets_differ("Europe/Berlin", *files, int(NOW.timestamp())) is differs
