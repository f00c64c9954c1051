"""Each build has a version of its own, by which pip and people tell it from the others."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.version import Version

import croncord

ROOT = Path(__file__).parents[3]
RELEASED = Version("0.1.0")


@pytest.fixture
def copy(tmp_path):
    """A copy of what the version is made from."""
    (tmp_path / "croncord").mkdir()
    shutil.copy(ROOT / "setup.py", tmp_path)
    (tmp_path / "croncord" / "__init__.py").write_text('__version__ = "0.2.0.dev0"\n')
    return tmp_path


def built(place: Path) -> str:
    command = [sys.executable, "setup.py", "--version"]
    return subprocess.check_output(command, cwd=place, text=True).splitlines()[-1]


def commit(place: Path) -> str:
    caller = {"GIT_AUTHOR_NAME": "n", "GIT_AUTHOR_EMAIL": "e"}
    caller |= {"GIT_COMMITTER_NAME": "n", "GIT_COMMITTER_EMAIL": "e"}
    for words in (
        ["init", "-q"],
        ["add", "."],
        ["commit", "-q", "--allow-empty", "-m", "a change"],
    ):
        subprocess.run(["git", *words], cwd=place, env=os.environ | caller, check=True)
    return subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=place, text=True)[:8]


def test_each_commit_builds_a_newer_version_that_names_it(copy):
    first = commit(copy)
    assert built(copy) == f"0.2.0.dev1+g{first}"
    second = commit(copy)
    assert built(copy) == f"0.2.0.dev2+g{second}"


def test_changes_that_no_commit_has_are_told(copy):
    name = commit(copy)
    (copy / "croncord" / "more.py").write_text("changed = 1\n")
    once = built(copy)
    assert once.startswith(f"0.2.0.dev1+g{name}.c")
    assert built(copy) == once
    (copy / "croncord" / "more.py").write_text("changed = 2\n")
    assert built(copy) != once


def test_a_copy_without_git_has_the_version_of_its_content(copy):
    version = built(copy)
    assert version.startswith("0.2.0.dev0+c")
    (copy / "croncord" / "more.py").touch()
    assert built(copy) != version


def test_a_release_keeps_its_number(copy):
    (copy / "croncord" / "__init__.py").write_text('__version__ = "0.2.0"\n')
    commit(copy)
    assert built(copy) == "0.2.0"


def test_no_build_is_taken_for_the_release_before():
    assert Version(croncord.__version__) > RELEASED
