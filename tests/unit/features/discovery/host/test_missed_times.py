"""The misfire policy of an adopted line."""

import pytest

from croncord.domain.model import Misfire
from croncord.features.discovery.host.missed_times import line_misfire
from croncord.features.imports.crontab import read_crontab


def misfire(line, level=6):
    return line_misfire(read_crontab(f"{line}\n", system=False)[0])


@pytest.mark.parametrize(
    "command",
    ["backup", "cat /run/reboot-required", "/opt/tomcat/bin/shutdown.sh", "redis-cli shutdown"],
)
def test_a_line_is_caught_up_if_the_host_was_up(command):
    assert misfire(f"0 3 * * * {command}").if_host_was_up


@pytest.mark.parametrize(
    "command",
    [
        "reboot",
        "/sbin/shutdown -r +5",
        "[ -f /run/reboot-required ] && /usr/bin/systemctl -i reboot",
        "if idle; then sudo poweroff; fi",
        "sync; init 6",
    ],
)
def test_a_line_that_stops_the_host_is_not_caught_up(command):
    assert misfire(f"0 3 * * * {command}") is None


@pytest.mark.parametrize(
    ("schedule", "seconds"),
    [
        ("5 * * * *", 3600),
        ("@daily", 3600),
        ("@reboot", 3600),
        ("* * * * *", 60),
        ("0,5 3 * * *", 60),
    ],
)
def test_below_level_6_the_window_holds_one_run(schedule, seconds):
    assert misfire(f"{schedule} backup", 5) == Misfire(window_seconds=seconds)
