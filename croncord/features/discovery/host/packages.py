"""Finds the package that installed a file, if the file is still as the package shipped it."""

import hashlib
import re
import shutil
import subprocess
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.messages import Difference
from croncord.features.imports.crontab.marker import unmark

_RPM_SECONDS: Final = 3
_DPKG: Final = "/var/lib/dpkg"
_UCF: Final = "/var/lib/ucf"
_BLOCKS: Final = "stops at dpkg's question about the modified file, and unattended-upgrades holds the package back"
_ASKS: Final = "asks about the modified file, or leaves it outdated if no user can answer"
_REPLACES: Final = "replaces it, so that cron runs the line again beside the job"


class Package(NamedTuple):
    name: str
    update: str = ""
    """What an update does with an edited file, unless that is harmless."""


def review_package(found: Found, package: Package | None) -> None:
    """Add what the preview of an adoption has to say. A timer's marker is in a file of its own."""
    if package is not None and package.update and found.entry.kind == "crontab":
        text = (
            f"the adoption edits {found.entry.file} of the package {package.name}. Until the "
            f"release, an update that changes this file {package.update}"
        )
        found.differences.append(Difference(kind="package", text=text))


def packages_of(machine: Machine, files: Collection[str]) -> dict[str, Package]:
    """Return the package by file name. In doubt a file has none, so that it is not hidden."""
    try:
        has_dpkg = machine.path(f"{_DPKG}/status").exists()
        shipped = [*_from_dpkg(machine, files), *_from_ucf(machine, files)] if has_dpkg else []
        if not shipped and not machine.is_sample:  # dpkg may be installed only to build packages
            shipped = list(_from_rpm(files))
    except (OSError, subprocess.SubprocessError):
        return {}
    return {
        name: package for name, package, digest in shipped if _has_digest(machine, name, digest)
    }


def _from_dpkg(machine: Machine, files: Collection[str]) -> Iterator[tuple[str, Package, str]]:
    status = machine.path(f"{_DPKG}/status").read_text(errors="replace")
    for stanza in status.split("\n\n"):
        package = stanza.partition("\n")[0].removeprefix("Package: ")
        for name, digest, flags in re.findall(r"^ (/\S+) ([0-9a-f]{32})(.*)", stanza, re.MULTILINE):
            if name in files:
                is_left_over = flags or " config-files\n" in stanza  # obsolete, or removed
                yield name, Package(package, "" if is_left_over else _BLOCKS), digest
    yield from _timers_from_dpkg(machine, files)


def _timers_from_dpkg(
    machine: Machine, files: Collection[str]
) -> Iterator[tuple[str, Package, str]]:
    """Search the packages' file lists. The status file lists only configuration files."""
    # A package may list a unit under /lib, which is a link to /usr/lib.
    units = {name.removeprefix("/usr"): name for name in files if name.endswith(".timer")}
    if not units:
        return
    for sums in machine.path(f"{_DPKG}/info").glob("*.md5sums"):
        data = sums.read_bytes()
        if b".timer\n" not in data:
            continue
        for line in data.decode(errors="replace").splitlines():
            digest, _, name = line.partition("  ")
            if known := units.get(f"/{name}".removeprefix("/usr")):
                yield known, Package(sums.stem.partition(":")[0]), digest


def _from_ucf(machine: Machine, files: Collection[str]) -> Iterator[tuple[str, Package, str]]:
    def by_file(table: str) -> dict[str, str]:
        path = machine.path(f"{_UCF}/{table}")
        text = path.read_text(errors="replace") if path.exists() else ""
        return {name: value for value, name in re.findall(r"^(\S+)\s+(/.*)", text, re.MULTILINE)}

    packages = by_file("registry")
    for name, digest in by_file("hashfile").items():
        if name in files:
            yield name, Package(packages.get(name, "unknown"), _ASKS), digest


def _from_rpm(files: Collection[str]) -> Iterator[tuple[str, Package, str]]:
    if not files or not (rpm := shutil.which("rpm")):
        return
    layout = r"[%{FILENAMES}\t%{=NAME}\t%{FILEDIGESTS}\t%{FILEFLAGS:fflags}\n]"
    listed = subprocess.run(  # noqa: S603 - absolute paths cannot be taken for options
        [rpm, "--query", "--queryformat", layout, "--file", *files],
        capture_output=True,
        timeout=_RPM_SECONDS,
        check=False,  # it fails if any file has no package
    )
    for line in listed.stdout.decode(errors="replace").splitlines():
        name, package, digest, flags, *_ = [*line.split("\t"), "", "", ""]
        if name in files:
            # With %config(noreplace), an update only puts an .rpmnew file beside it.
            yield name, Package(package, "" if "n" in flags else _REPLACES), digest


def _has_digest(machine: Machine, name: str, digest: str) -> bool:
    try:
        text = machine.path(name).read_bytes().decode("latin-1")
    except OSError:
        return False
    data = "\n".join(unmark(line)[0] for line in text.split("\n")).encode("latin-1")
    kind = "md5" if len(digest) == 32 else "sha256"
    return hashlib.new(kind, data, usedforsecurity=False).hexdigest() == digest
