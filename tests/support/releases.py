"""Earlier releases of CronCord, runnable: their source comes from the repository's own history."""

import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from croncord.node.process.launcher import PROGRAM
from tests import ROOT

DATA = ROOT / "tests" / "data" / "releases"
LIST = DATA / "releases.toml"
_UNPACKED = Path(sys.prefix) / "releases"


@dataclass(frozen=True)
class Release:
    """A commit that people run, or data of which they keep."""

    commit: str
    version: str
    level: int
    """The newest level of the replicated state that it knows."""
    built_in: Path | None = None
    """A copy of its package that has the compiled shim."""

    @property
    def name(self) -> str:
        return self.commit[:7]

    @property
    def data(self) -> Path:
        """What it recorded; see the README there."""
        return DATA / self.name

    @property
    def source(self) -> Path:
        """Its whole tree, taken out of the history the first time. Skips the test in a shallow clone."""
        place = self.built_in or _UNPACKED / self.commit
        if not place.exists():
            _unpack(self.commit, place)
        return place

    def with_compiled_shim(self, directory: Path) -> "Release":
        """Build it in `directory` as its packages are built. Its plain source uses the Python shim."""
        shutil.copytree(self.source / "croncord", directory / "croncord")
        program = directory / "croncord/node/compiled" / PROGRAM.name
        subprocess.run(["cc", "-std=gnu11", "-o", program, *program.parent.glob("*.c")], check=True)
        return replace(self, built_in=directory)

    def environment(self, base: Mapping[str, str] | None = None) -> dict[str, str]:
        """Variables with which Python finds this release in place of the present one.

        Its dependencies are those of this virtual environment. `python -m` looks into the working
        directory first: start it in `source`, or in a place without a `croncord`.
        """
        return {**(os.environ if base is None else base), "PYTHONPATH": str(self.source)}

    def run_python(self, script: Path, *words: object) -> subprocess.CompletedProcess[bytes]:
        """Run a script of today's tests with this release, and wait for it."""
        with tempfile.TemporaryDirectory() as directory:
            # Only its package: the release has a `tests` folder too, and the script needs today's.
            Path(directory, "croncord").symlink_to(self.source / "croncord")
            environment = {**os.environ, "PYTHONPATH": f"{directory}{os.pathsep}{ROOT}"}
            command = [sys.executable, *map(str, (script, *words))]
            return subprocess.run(
                command, cwd=directory, env=environment, capture_output=True, check=False
            )

    def python(self, script: Path, *words: object) -> bytes:
        """The same; returns what it printed, or fails with what it said."""
        done = self.run_python(script, *words)
        assert done.returncode == 0, f"{self.name}: {done.stderr.decode()[-4000:]}"
        return done.stdout


def releases() -> list[Release]:
    """All whose data must open, oldest first. The last one can also share a cluster with this one."""
    return [Release(**each) for each in tomllib.loads(LIST.read_text())["release"]]


def release_at(level: int) -> Release:
    """Return the release that wrote the data of that format."""
    return next(it for it in releases() if it.level == level)


def _unpack(commit: str, place: Path) -> None:
    known = ["git", "cat-file", "-e", commit]
    if subprocess.run(known, cwd=ROOT, capture_output=True, check=False).returncode:
        pytest.skip("needs the whole git history: git fetch --unshallow")
    archive = subprocess.run(
        ["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=True
    )
    place.parent.mkdir(exist_ok=True)
    aside = Path(tempfile.mkdtemp(dir=place.parent))
    aside.chmod(0o755)  # the tests of rootless Podman run as another user
    # The `tarfile` of Debian 12's Python 3.11.2 has no extraction filters.
    subprocess.run(["tar", "-x", "--no-same-owner"], input=archive.stdout, cwd=aside, check=True)
    try:
        aside.rename(place)
    except OSError:  # another process was quicker
        assert place.exists()
