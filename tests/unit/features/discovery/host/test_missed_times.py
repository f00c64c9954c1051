"""The misfire policy of an adopted line."""

import pytest

from croncord.features.discovery.host.missed_times import line_misfire
from croncord.features.imports.crontab import read_crontab


def misfire(line):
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
