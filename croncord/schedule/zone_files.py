"""Finds time zone rules in the `tzdata` package and on the host."""

import io
import re
import struct
import zoneinfo
from collections.abc import Mapping
from functools import cache, lru_cache
from importlib import resources
from pathlib import Path
from typing import NamedTuple

_VERSION = re.compile(r"(?:# version )?(\d{4}[a-z]+)\b")
_ENTRY = re.compile(r"^(?:Z|L (\S+)) (\S+)", re.MULTILINE)
_FOOTER = re.compile(rb"\n[ -~]*\n\Z")
_preloaded: dict[Path, bytes] = {}


class ZoneFile(NamedTuple):
    version: str
    """The IANA release, such as `2026f`. A later release sorts later."""
    data: bytes
    """In the TZif format."""


class Release(NamedTuple):
    """A directory with the files of one IANA release."""

    directory: Path
    version: str
    targets: Mapping[str, str]
    """Each zone name, and the name of which it is an alias, or else itself."""

    def read(self, name: str) -> ZoneFile | None:
        """Return None if the zone is missing or damaged."""
        if name not in self.targets:
            return None
        # Debian has the files of old aliases, such as Canada/Pacific, in an optional package.
        for file in (name, self.targets[name]):
            path = self.directory / file
            try:
                data = _preloaded.get(path) or path.read_bytes()
                parse_zone(name, data)
            except (OSError, ValueError):
                continue
            return ZoneFile(self.version, data)
        return None


@lru_cache(maxsize=2048)
def parse_zone(name: str, data: bytes) -> zoneinfo.ZoneInfo:
    """Parse a TZif file. Raises ValueError if it is damaged."""
    if not _FOOTER.search(data):
        raise ValueError(f"the file of {name} is incomplete")
    try:
        # The parser reads forever if it finds no final line break.
        return zoneinfo.ZoneInfo.from_file(io.BytesIO(data + b"\n\n"), key=name)
    except (struct.error, AssertionError, IndexError) as error:
        raise ValueError(f"the file of {name} is damaged") from error


@cache
def bundled_release() -> Release:
    package = Path(str(resources.files("tzdata")))
    names = (package / "zones").read_text("ascii").split()
    return Release(package / "zoneinfo", _version(package / "zoneinfo"), {it: it for it in names})


def preload_bundled_zones() -> None:
    """Keep the files in memory, for a process that is about to lose its access to them."""
    release = bundled_release()
    for name in release.targets:
        _preloaded[release.directory / name] = (release.directory / name).read_bytes()


def newer_host_release() -> Release | None:
    """Return the host's rules if they are newer than the bundled ones."""
    for directory in map(Path, zoneinfo.TZPATH):
        if (version := _version(directory)) > bundled_release().version:
            entries = _ENTRY.findall(_text(directory / "tzdata.zi"))
            targets = {name: target or name for target, name in entries}
            return Release(directory, version, targets or bundled_release().targets)
    return None


def _version(directory: Path) -> str:
    found = _VERSION.match(_text(directory / "tzdata.zi", 64) or _text(directory / "+VERSION"))
    return found[1] if found else ""


def _text(path: Path, size: int = -1) -> str:
    try:
        with path.open(encoding="ascii", errors="replace") as file:
            return file.read(size)
    except OSError:  # most directories of the search path do not exist
        return ""
