"""Releases of time zone rules for tests, made from the bundled files."""

import shutil

import pytest

from croncord.schedule.zone_files import bundled_release
from croncord.schedule.zones import RULES


def zone_file(name):
    return bundled_release().read(name).data


def write_release(directory, version, zones):
    """Write a zone directory in which each key of `zones` has the rules of its value."""
    for name, source in zones.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(zone_file(source))
    entries = "".join(f"Z {name} 0 - X\n" for name in zones)
    (directory / "tzdata.zi").write_text(f"# version {version}\n{entries}")


def write_package(directory, version, zones):
    """Write a `tzdata` package with these changes, and return the directory for `PYTHONPATH`."""
    shutil.copytree(bundled_release().directory.parent, directory / "tzdata")
    write_release(directory / "tzdata" / "zoneinfo", version, zones)
    return directory


@pytest.fixture
def own_zone_rules():
    """Let a test change the rules that this process uses."""
    host = RULES.host
    yield
    RULES.use_host(host)
    RULES.use_shared({})
