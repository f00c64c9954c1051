"""Gives every build a version of its own, made from `croncord.__version__`.

`0.2.0.dev0` stands for the way to 0.2.0 and becomes, for instance, `0.2.0.dev262+ga8960ffd`: 262 commits
led to a8960ffd. What no commit says is told by a digest of the program, so equal programs have equal
versions: `0.2.0.dev262+ga8960ffd.c1f0e2d3c` with changes of one's own, `0.2.0.dev0+c1f0e2d3c` in a copy
without git. A version without `.dev0` is that of a release, and stays as it is.

Where there is a C compiler, the process that watches over most scripts is built too, see `PROGRAM` in
`croncord/node/process/launcher.py`. It is named after the kind of machine it is for; on any other, or without it, Python
does the same. So one wheel fits all machines. `CRONCORD_COMPILED=0` in the environment leaves it out.
"""

import hashlib
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

ROOT = Path(__file__).resolve().parent
INIT = Path("croncord", "__init__.py")
COMPILED = Path("croncord", "node", "compiled")
PROGRAM = f"zygote-{platform.machine()}"
LINE = re.compile(r'(?<=^__version__ = ")[^"]+', re.MULTILINE)


def git(*arguments: str) -> str:
    """Return what git answers about this directory; nothing where it knows nothing of it."""
    place = [f"--git-dir={ROOT / '.git'}", f"--work-tree={ROOT}"]
    command = ["git", "--no-optional-locks", *place, *arguments]
    try:
        return subprocess.run(command, capture_output=True, check=True, text=True).stdout.strip()  # noqa: S603
    except (OSError, subprocess.CalledProcessError):
        return ""


def digest() -> str:
    """Return a few digits that stand for the program as it is here."""
    whole = hashlib.sha256()
    for path in sorted((ROOT / "croncord").rglob("*")):
        if path.is_file() and "__pycache__" not in path.parts and path.name != PROGRAM:
            whole.update(f"{path.relative_to(ROOT)}\0{path.stat().st_size}\0".encode())
            whole.update(path.read_bytes())
    return "c" + whole.hexdigest()[:8]


def version_of_build() -> str:
    """Return the version of what is built now."""
    found = LINE.search((ROOT / INIT).read_text())
    assert found, f"{INIT} has no __version__"
    version = found.group()
    if not version.endswith(".dev0"):
        return version
    commit = git("rev-parse", "HEAD")
    if not commit:
        return f"{version}+{digest()}"
    version = version.removesuffix("0") + git("rev-list", "--count", "HEAD")
    changed = "." + digest() if git("status", "--porcelain", "--", "croncord") else ""
    return f"{version}+g{commit[:8]}{changed}"


VERSION = version_of_build()


def stamp(place: Path) -> None:
    """Write the version into the copy of the program that is to be packed."""
    init = place / INIT
    text = LINE.sub(VERSION, init.read_text())
    init.unlink()  # it may be a link to the source
    init.write_text(text)


def build_program(place: Path) -> None:
    """Build the watcher there; without the libraries for a program that needs none, with shared ones."""
    sources = [str(path) for path in sorted((ROOT / COMPILED).glob("*.c"))]
    output = place / COMPILED / PROGRAM
    output.unlink(missing_ok=True)
    if os.environ.get("CRONCORD_COMPILED") == "0":
        return
    output.parent.mkdir(parents=True, exist_ok=True)
    command = [os.environ.get("CC", "cc"), "-std=gnu11", "-O2", "-s", "-o", str(output), *sources]
    for linking in (["-static"], []):
        try:
            subprocess.run([*command, *linking], capture_output=True, check=True)  # noqa: S603
        except (OSError, subprocess.CalledProcessError):
            continue
        return
    print("no C compiler that works: each script is watched over by a process of Python")  # noqa: T201


class BuildPrograms(build_py):
    """Builds from nothing, so that no file of an earlier release comes along."""

    def run(self) -> None:
        """Copy the program to where it is packed."""
        if self.editable_mode:
            build_program(ROOT)
            return super().run()
        place = Path(self.build_lib)
        shutil.rmtree(place / "croncord", ignore_errors=True)
        super().run()
        stamp(place)
        build_program(place)
        return None


class BuildSources(sdist):
    """The sources for a machine without git, which cannot work the version out again."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        """Copy the sources to where they are packed."""
        super().make_release_tree(base_dir, files)
        stamp(Path(base_dir))


setup(version=VERSION, cmdclass={"build_py": BuildPrograms, "sdist": BuildSources})
