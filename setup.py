"""Build steps that pyproject.toml cannot express: the version, the lock file, the manual and the compiled shim.

deploy/build_version.py defines the version. A wheel contains constraints.txt, so that the Ansible role
installs each release with its own locked dependencies.

The compiled shim is built if there is a C compiler and `CRONCORD_COMPILED` is not 0. Its file name
includes the architecture. Nodes on other architectures use the Python shim, so one wheel fits all hosts.

This file keeps to the syntax of Python 3.6, so that it can tell the user that their Python is too old.
"""

import os
import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

ROOT = Path(__file__).resolve().parent


def refuse_old_python() -> None:
    """Exit with the remedy. pip checks `requires-python` only after it has run this file."""
    project = (ROOT / "pyproject.toml").read_text(encoding="utf-8")
    major, minor = re.search(r'requires-python = ">=(\d+)\.(\d+)"', project).groups()
    if sys.version_info < (int(major), int(minor)):
        sys.exit(
            f"CronCord needs Python {major}.{minor} or newer, not {platform.python_version()}: "
            "install a newer one, such as python3.12, and create the virtual environment again "
            "with `python3.12 -m venv --clear DIRECTORY`."
        )


refuse_old_python()
sys.path.insert(0, str(ROOT / "deploy"))

import build_version as versions  # noqa: E402

COMPILED = Path("croncord", "node", "compiled")
PROGRAM = f"zygote-{platform.machine()}"
# pip asks for the version before it says whether the install is editable. `required_version` is strict.
VERSION = versions.editable_version(ROOT)


def required_version() -> str:
    """Return the version of a wheel or an sdist. Fail if the commit is unknown."""
    try:
        return versions.build_version(ROOT)
    except versions.UnknownCommitError as error:
        sys.exit(f"error: {error}")


def set_version(directory: Path, version: str) -> None:
    """Write the version into the copy of the package in `directory`."""
    init = directory / versions.INIT
    text = versions.VERSION_LINE.sub(version, init.read_text())
    init.unlink()  # it may be a hard link to the source
    init.write_text(text)


def compile_shim(directory: Path) -> None:
    """Compile the shim into the package in `directory`, statically linked if possible."""
    sources = [str(path) for path in sorted((ROOT / COMPILED).glob("*.c"))]
    output = directory / COMPILED / PROGRAM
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
    print("no working C compiler: nodes will use the Python shim")  # noqa: T201


def copy_manual(directory: Path) -> None:
    """Copy the manual to where `source_root` in croncord/text/manual.py looks for it."""
    manual = directory / "croncord/manual"
    ignore = shutil.ignore_patterns("*.py", "__pycache__")
    shutil.copytree(ROOT / "docs", manual / "docs", ignore=ignore, copy_function=shutil.copyfile)
    shutil.copyfile(ROOT / "CHANGELOG.md", manual / "CHANGELOG.md")


class BuildPackage(build_py):
    def run(self) -> None:
        """Build in an empty directory, so that no file of an earlier build is included."""
        if self.editable_mode:
            versions.write_stamp(ROOT, VERSION)
            compile_shim(ROOT)
            super().run()
            return
        directory = Path(self.build_lib)
        version = required_version()
        shutil.rmtree(directory / "croncord", ignore_errors=True)
        super().run()
        set_version(directory, version)
        shutil.copyfile(ROOT / "constraints.txt", directory / "croncord/constraints.txt")
        copy_manual(directory)
        compile_shim(directory)


class BuildSdist(sdist):
    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        """Store the version in the sdist, which has no git history."""
        super().make_release_tree(base_dir, files)
        set_version(Path(base_dir), required_version())


setup(version=VERSION, cmdclass={"build_py": BuildPackage, "sdist": BuildSdist})
