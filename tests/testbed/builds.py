"""What the tests install on hosts. Each build is made on first use, and again when its inputs change.

    python -m tests.testbed.builds NAME...

prints the path of each build. They are stored in CRONCORD_TEST_WORK (build/testbed).
A variable such as CRONCORD_TEST_WHEEL or CRONCORD_TEST_LATEST_PACKAGE replaces the build of that name.
"""

import argparse
import fcntl
import functools
import hashlib
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from tests import ROOT
from tests.support.releases import Release, releases

WORK = Path(os.environ.get("CRONCORD_TEST_WORK") or ROOT / "build/testbed").absolute()
LOCK_FILE = ROOT / "constraints.txt"
BUILDS: dict[str, Callable[[], Path]] = {}


def cached(name: str, inputs: Callable[[], str], build: Callable[[Path], None]) -> Path:
    """Return a directory that `build` has completely filled from the current inputs."""
    WORK.mkdir(parents=True, exist_ok=True)
    directory, stamp = WORK / name, WORK / f"{name}.inputs"
    with (WORK / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        before = inputs()
        if directory.exists() and stamp.exists() and stamp.read_text() == before:
            return directory
        sys.stderr.write(f"Building {directory}\n")
        stamp.unlink(missing_ok=True)
        if directory.exists():
            shutil.rmtree(directory)
        directory.mkdir()
        build(directory)
        if inputs() != before:
            sys.exit(f"The source changed while {directory} was built. Run the command again.")
        stamp.write_text(before)
    return directory


def digest(*paths: Path) -> str:
    """Return a hash of the names, modes and contents of those files that exist."""
    result = hashlib.sha256()
    for path in filter(Path.is_file, paths):
        result.update(f"{path}\0{path.stat().st_mode}\0".encode() + path.read_bytes())
    return result.hexdigest()


def _replaceable(build: Callable[[], Path]) -> Callable[[], Path]:
    @functools.cache
    def given_or_built() -> Path:
        given = os.environ.get(f"CRONCORD_TEST_{build.__name__.upper()}")
        return Path(shutil.which(given) or given).absolute() if given else build()

    BUILDS[build.__name__] = given_or_built
    return given_or_built


@_replaceable
def package() -> Path:
    return _only(_current(12), "*.deb")


@_replaceable
def package_13() -> Path:
    return _only(_current(13), "*.deb")


@_replaceable
def wheel() -> Path:
    return _only(_current(12), "croncord-*.whl")


@_replaceable
def wheelhouse() -> Path:
    if not os.environ.get("CRONCORD_TEST_WHEEL"):
        return _current(12) / "wheelhouse"
    return _wheelhouse("wheelhouse", "3.11")


@_replaceable
def wheelhouse_13() -> Path:
    return _wheelhouse("wheelhouse-13", "3.13")


@_replaceable
def python_13() -> Path:
    """Debian 13's version of Python, in a directory that works on Debian 12."""
    create = ["micromamba", "create", "--yes", "--quiet", "--channel=conda-forge", "python=3.13"]
    return cached("python-13", lambda: "3.13", lambda it: _run(*create, "-p", it / "env")) / "env"


def _wheelhouse(name: str, python: str) -> Path:
    script = ROOT / "deploy/packages/wheelhouse.py"
    options = [f"--python={python}", f"--machine={platform.machine()}", f"--lock={LOCK_FILE}"]
    return cached(
        name,
        lambda: digest(wheel(), script, LOCK_FILE),
        lambda directory: _run(sys.executable, script, wheel(), directory, *options),
    )


@_replaceable
def package_0_3() -> Path:
    """Its cluster has the files of the older role, and workers with the cluster secret."""
    return _package_of("0.3")


@_replaceable
def package_0_4() -> Path:
    """Its jobs leave their files in the data directory."""
    return _package_of("0.4")


@_replaceable
def package_0_7() -> Path:
    """It brings an older cluster to feature level 7 with a rolling upgrade."""
    return _package_of("0.7")


@_replaceable
def latest_package() -> Path:
    """The package of the latest release."""
    return _only(_latest(12), "*.deb")


@_replaceable
def latest_package_13() -> Path:
    return _only(_latest(13), "*.deb")


@_replaceable
def latest_wheel() -> Path:
    return _only(_latest(12), "croncord-*.whl")


@_replaceable
def latest_wheelhouse() -> Path:
    return _latest(12) / "wheelhouse"


@_replaceable
def ansible() -> Path:
    def build(directory: Path) -> None:
        _run(sys.executable, "-m", "venv", directory)
        _run(directory / "bin/pip", "install", "--quiet", "--constraint", LOCK_FILE, "ansible-core")

    directory = cached("ansible", lambda: f"{sys.version} {WORK} {digest(LOCK_FILE)}", build)
    return directory / "bin/ansible-playbook"


def _current(debian: int) -> Path:
    return cached(f"debian-{debian}", _source, lambda it: _make_deb(ROOT, debian, it))


def _latest(debian: int) -> Path:
    return _release(releases()[-1], debian)


def _package_of(version: str) -> Path:
    (release,) = (it for it in releases() if it.version.startswith(f"{version}."))
    return _only(_release(release, 12), "*.deb")


def _release(release: Release, debian: int) -> Path:
    def build(directory: Path) -> None:
        source = directory / "source"
        _run("git", "clone", "--quiet", "--no-checkout", ROOT, source)
        _run("git", "-C", source, "checkout", "--quiet", release.commit)
        _make_deb(source, debian, directory)
        shutil.rmtree(source)

    return cached(f"{release.name}-debian-{debian}", lambda: release.commit, build)


def _source() -> str:
    """Identify the source: the version, which names the commit, and all files except tests."""
    script = ROOT / "deploy/build_version.py"
    version = subprocess.check_output([sys.executable, script], text=True).strip()
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", ":!tests"]
    names = subprocess.check_output(listing, cwd=ROOT, text=True).split("\0")
    return f"{version} {digest(Path(__file__), *(ROOT / it for it in sorted(names)))}"


def _make_deb(source: Path, debian: int, directory: Path) -> None:
    with (WORK / "make.lock").open("w") as lock:  # Debian 12 and 13 share the checkout's wheelhouse
        fcntl.flock(lock, fcntl.LOCK_EX)
        _run("make", "--silent", "-C", source, "deb", f"DEBIAN={debian}")
        packages = source.glob(f"dist/croncord_*+deb{debian}_*.deb")
        shutil.copy(max(packages, key=os.path.getctime), directory)
        shutil.copy(_only(source, "wheelhouse/croncord-*.whl"), directory)
        shutil.copytree(source / "wheelhouse", directory / "wheelhouse")


def _only(directory: Path, pattern: str) -> Path:
    (path,) = directory.glob(pattern)
    return path


def _run(*command: object) -> None:
    # The options of a calling make, such as --ignore-errors or VENV, must not apply to a build.
    variables = {k: v for k, v in os.environ.items() if k not in ("MAKEFLAGS", "MFLAGS", "VENV")}
    subprocess.run([*map(str, command)], stdout=sys.stderr, env=variables, check=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Print the path of each build.")
    parser.add_argument("names", nargs="+", choices=BUILDS)
    for name in parser.parse_args().names:
        sys.stdout.write(f"{BUILDS[name]()}\n")
