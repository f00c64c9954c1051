"""Finds the package that installed a file, if the file is still as the package shipped it."""

import hashlib
import re
import shutil
import subprocess
from collections.abc import Collection, Iterator
from typing import Final

from croncord.features.discovery.host.machine import Machine
from croncord.features.imports.crontab.marker import unmark

_RPM_SECONDS: Final = 3
_DPKG: Final = "/var/lib/dpkg"


def packages_of(machine: Machine, files: Collection[str]) -> dict[str, str]:
    """Return the package by file name. In doubt a file has none, so that it is not hidden."""
    try:
        has_dpkg = machine.path(f"{_DPKG}/status").exists()
        shipped = list(_from_dpkg(machine, files)) if has_dpkg else []
        if not shipped and not machine.is_sample:  # dpkg may be installed only to build packages
            shipped = list(_from_rpm(files))
    except (OSError, subprocess.SubprocessError):
        return {}
    return {
        name: package for name, package, digest in shipped if _has_digest(machine, name, digest)
    }


def _from_dpkg(machine: Machine, files: Collection[str]) -> Iterator[tuple[str, str, str]]:
    status = machine.path(f"{_DPKG}/status").read_text(errors="replace")
    for stanza in status.split("\n\n"):
        package = stanza.partition("\n")[0].removeprefix("Package: ")
        for name, digest in re.findall(r"^ (/\S+) ([0-9a-f]{32})", stanza, re.MULTILINE):
            if name in files:
                yield name, package, digest
    # A package may list a unit under /lib, which is a link to /usr/lib.
    units = {name.removeprefix("/usr"): name for name in files if name.endswith(".timer")}
    for sums in machine.path(f"{_DPKG}/info").glob("*.md5sums") if units else ():
        data = sums.read_bytes()
        for line in data.decode(errors="replace").splitlines() if b".timer\n" in data else ():
            digest, _, name = line.partition("  ")
            if known := units.get(f"/{name}".removeprefix("/usr")):
                yield known, sums.stem.partition(":")[0], digest


def _from_rpm(files: Collection[str]) -> Iterator[tuple[str, str, str]]:
    if not files or not (rpm := shutil.which("rpm")):
        return
    layout = r"[%{FILENAMES}\t%{=NAME}\t%{FILEDIGESTS}\n]"
    listed = subprocess.run(  # noqa: S603 - absolute paths cannot be taken for options
        [rpm, "--query", "--queryformat", layout, "--file", *files],
        capture_output=True,
        timeout=_RPM_SECONDS,
        check=False,  # it fails if any file has no package
    )
    for line in listed.stdout.decode(errors="replace").splitlines():
        name, package, digest, *_ = [*line.split("\t"), "", ""]
        if name in files:
            yield name, package, digest


def _has_digest(machine: Machine, name: str, digest: str) -> bool:
    try:
        text = machine.path(name).read_bytes().decode("latin-1")
    except OSError:
        return False
    data = "\n".join(unmark(line)[0] for line in text.split("\n")).encode("latin-1")
    kind = "md5" if len(digest) == 32 else "sha256"
    return hashlib.new(kind, data, usedforsecurity=False).hexdigest() == digest
