"""Collects a CronCord wheel and its dependencies for another Python version: `make wheelhouse`.

`pip download --python-version` evaluates markers for the Python that runs it, so it would omit
dependencies that only the target needs. This script follows the dependencies itself.
"""

import argparse
import os
import shutil
import subprocess
import sys
import zipfile
from email import message_from_bytes
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

SOURCE_ONLY = {"pysyncobj"}
"""Pure Python, but published without a wheel."""


def target_markers(python: str, machine: str) -> dict[str, str]:
    """Return the marker values of a Linux host with that Python version."""
    return {
        "python_version": python,
        "python_full_version": f"{python}.0",
        "platform_machine": machine,
        "platform_system": "Linux",
        "sys_platform": "linux",
    }


def locked_versions(lock: Path, markers: dict[str, str]) -> dict[str, str]:
    """Return the locked version of each distribution, by canonical name."""
    lines = (line.partition("#")[0].strip() for line in lock.read_text().splitlines())
    pins = (Requirement(line) for line in lines if line)
    return {
        canonicalize_name(pin.name): str(pin.specifier).removeprefix("==")
        for pin in pins
        if pin.marker is None or pin.marker.evaluate(markers)
    }


def dependencies(wheel: Path, extras: set[str], markers: dict[str, str]) -> list[Requirement]:
    """Return what a wheel with these extras requires on the target."""
    with zipfile.ZipFile(wheel) as archive:
        name = "-".join(wheel.name.split("-")[:2]).lower() + ".dist-info/metadata"
        path = next(path for path in archive.namelist() if path.lower() == name)
        metadata = message_from_bytes(archive.read(path))
    return [
        requirement
        for requirement in map(Requirement, metadata.get_all("Requires-Dist", []))
        if requirement.marker is None
        or any(requirement.marker.evaluate({**markers, "extra": it}) for it in ("", *extras))
    ]


def pinned(name: str, requirement: Requirement, locked: dict[str, str] | None) -> str:
    """Return the argument for pip: the locked version, or the range if there is no lock file."""
    if locked is None:
        return f"{name}{requirement.specifier}"
    if name not in locked or not requirement.specifier.contains(locked[name], prereleases=True):
        sys.exit(f"The lock file does not satisfy {requirement}. Run `make lock ONLY={name}`.")
    return f"{name}=={locked[name]}"


def fetch(wanted: dict[str, str], directory: Path, python: str, machine: str) -> None:
    """Download or build wheels, without their dependencies."""
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    if sources := [wanted[name] for name in wanted.keys() & SOURCE_ONLY]:
        # A cached wheel may have been built with another setuptools than the locked one.
        build = ["wheel", "--no-deps", "--no-cache-dir", f"--wheel-dir={directory}"]
        subprocess.run([*pip, *build, *sources], check=True)  # noqa: S603
    if binaries := [wanted[name] for name in wanted.keys() - SOURCE_ONLY]:
        download = ["download", "--no-deps", "--only-binary=:all:", f"--dest={directory}"]
        target = [f"--platform=manylinux{it}_{machine}" for it in ("_2_28", "2014")]
        target.append(f"--python-version={python}")
        environment = {**os.environ, "PIP_CONSTRAINT": ""}  # its markers would be the host's
        done = subprocess.run([*pip, *download, *target, *binaries], check=False, env=environment)  # noqa: S603
        if done.returncode != 0:
            sys.exit(
                f"Cannot download the wheels for Python {python} on {machine}. Check the package "
                "index, WHEELHOUSE_PYTHON, and WHEELHOUSE_ARCH, which must be x86_64 or aarch64."
            )


def warn_without_shim(wheel: Path, machine: str) -> None:
    """Warn if the wheel has no compiled shim for the target architecture."""
    with zipfile.ZipFile(wheel) as archive:
        if f"croncord/node/compiled/zygote-{machine}" in archive.namelist():
            return
    sys.stderr.write(
        f"warning: this build has no compiled shim for {machine}, so nodes will use the Python "
        f"shim, which takes more CPU time and memory. To include it, build on an {machine} host "
        "that has a C compiler.\n"
    )


def main() -> None:
    """Replace the wheelhouse."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wheel", type=Path)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--python", required=True, help="target Python version, such as 3.11")
    parser.add_argument("--machine", required=True, help="target architecture, such as x86_64")
    parser.add_argument("--lock", type=Path, help="lock file; default: the newest versions")
    args = parser.parse_args()
    markers = target_markers(args.python, args.machine)
    locked = locked_versions(args.lock, markers) if args.lock else None
    if args.directory.exists():
        shutil.rmtree(args.directory)
    args.directory.mkdir()
    shutil.copy(args.wheel, args.directory)
    wheels: dict[str, Path] = {}
    pending = set(dependencies(args.wheel, {"yaml"}, markers))
    seen = set(pending)
    while pending:
        named = [(str(canonicalize_name(it.name)), it) for it in sorted(pending, key=str)]
        wanted = {name: pinned(name, it, locked) for name, it in named if name not in wheels}
        fetch(wanted, args.directory, args.python, args.machine)
        wheels = {canonicalize_name(it.name.split("-")[0]): it for it in args.directory.iterdir()}
        found = {
            dep for name, it in named for dep in dependencies(wheels[name], it.extras, markers)
        }
        pending = found - seen
        seen |= found
    warn_without_shim(args.wheel, args.machine)


if __name__ == "__main__":
    main()
