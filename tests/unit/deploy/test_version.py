"""A commit has one version however its source was obtained, and later commits sort higher."""

import itertools
import os
import shutil
import subprocess
import sys
import tomllib
import zipfile

import pytest
from packaging.version import Version

from deploy.build_version import (
    INIT,
    VERSION_LINE,
    UnknownCommitError,
    build_version,
    declared_version,
)
from tests import ROOT
from tests.support.prerequisites import require
from tests.support.system.source_copies import commit, copy_build_files, environment, run

pytestmark = pytest.mark.heavy


@pytest.fixture(autouse=True)
def isolated_git(monkeypatch):
    for name in os.environ.keys() - environment().keys():
        monkeypatch.delenv(name)


@pytest.fixture
def source(tmp_path):
    """The real build files and `__init__.py`, without the rest of the package or a repository."""
    directory = tmp_path / "source"
    copy_build_files(directory)
    (directory / "croncord").mkdir()
    declare(directory, "1.2.0.dev0")
    return directory


def declare(directory, version):
    (directory / INIT).write_text(VERSION_LINE.sub(version, (ROOT / INIT).read_text()))


def unpack_archive(source, directory):
    directory.mkdir()
    run("git", "archive", f"--output={directory}.tar", "HEAD", cwd=source)
    run("tar", "-xf", f"{directory}.tar", cwd=directory)
    return directory


def imported_version(directory):
    script = "import croncord; print(croncord.__version__)"
    return run(sys.executable, "-S", "-c", script, cwd=directory, PATH="").strip()


def build_command(hook):
    script = f"from setuptools import build_meta; build_meta.{hook}('dist')"
    return [sys.executable, "-c", script]


def test_full_clone_shallow_clone_and_archive_have_the_commit_time_in_utc(source, tmp_path):
    commit(source)
    name = commit(source, "2027-03-04T01:02:03+05:00")
    run("git", "clone", "--depth=1", source.as_uri(), tmp_path / "shallow")
    for directory in (source, tmp_path / "shallow", unpack_archive(source, tmp_path / "archive")):
        printed = run(sys.executable, "-S", directory / "deploy/build_version.py", TZ="JST-9")
        assert printed == f"1.2.0.dev20270303200203+g{name}\n"


def test_archive_inside_another_repository_has_its_own_version(source, tmp_path):
    commit(source)
    (tmp_path / "other").mkdir()
    archive = unpack_archive(source, tmp_path / "other/archive")
    commit(tmp_path / "other", "2030-01-01T00:00:00Z")
    assert build_version(archive) == build_version(source)


def test_clone_of_another_user_has_its_version(source, monkeypatch):
    name = commit(source)
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    assert build_version(source) == f"1.2.0.dev20270102030405+g{name}"


@pytest.mark.parametrize("file", ["croncord/new.py", "constraints.txt", "docs/new.md"])
def test_modified_clone_has_a_higher_version_that_depends_on_the_changes(source, file):
    commit(source)
    committed = build_version(source)
    (source / "README.md").write_text("is not part of the program")
    assert build_version(source) == committed
    (source / file).write_text("one")
    modified = build_version(source)
    assert Version(modified) > Version(committed)
    assert build_version(source) == modified
    (source / file).write_text("two")
    assert build_version(source) not in (committed, modified)


def test_release_keeps_its_number_unless_it_is_modified(source):
    declare(source, "1.2.0")
    assert build_version(source) == "1.2.0"
    name = commit(source)
    assert build_version(source) == "1.2.0"
    (source / "croncord/new.py").touch()
    assert build_version(source).startswith(f"1.2.0+g{name}.c")


def test_copy_without_git_needs_an_explicit_version(source, tmp_path, monkeypatch):
    commit(tmp_path)  # a repository above the copy is not its own
    with pytest.raises(UnknownCommitError, match=r"a copy without \.git"):
        build_version(source)
    monkeypatch.setenv("CRONCORD_BUILD_VERSION", "1.2.0.dev7")
    assert build_version(source) == "1.2.0.dev7"


def test_clone_that_git_cannot_read_has_no_version(source, monkeypatch):
    (source / ".git").mkdir()
    with pytest.raises(UnknownCommitError, match="git failed"):
        build_version(source)
    monkeypatch.setenv("PATH", "")
    with pytest.raises(UnknownCommitError, match="git is not installed"):
        build_version(source)


def test_editable_install_reports_the_stamped_version_without_running_git(source):
    assert imported_version(source) == "1.2.0.dev0"
    for time in ("2027-01-01T00:00:00Z", "2027-01-02T00:00:00Z"):
        commit(source, time)
        run(sys.executable, "-S", source / "deploy/build_version.py", "--stamp")
        assert imported_version(source) == build_version(source)
    declare(source, "1.2.0")
    assert imported_version(source) == "1.2.0"


@pytest.fixture
def ascending_versions(source):
    """Each kind of build in the order of its source."""
    versions = []
    for declared, time in [
        ("1.2.0.dev0", "2026-12-31T23:59:59Z"),
        ("1.2.0.dev0", "2027-01-01T00:00:00Z"),
        ("1.2.0", "2027-01-01T00:00:01Z"),
        ("1.3.0.dev0", "2027-01-01T00:00:02Z"),
    ]:
        declare(source, declared)
        commit(source, time)
        versions.append(build_version(source))
        (source / "croncord/new.py").write_text(time)
        versions.append(build_version(source))
    return versions


def test_later_builds_sort_higher_for_pip(ascending_versions):
    for older, newer in itertools.pairwise(ascending_versions):
        assert Version(older) < Version(newer)


def test_later_builds_sort_higher_for_dpkg(ascending_versions):
    dpkg = require("dpkg")
    packaged = [f"{version.replace('.dev', '~dev')}+deb12" for version in ascending_versions]
    for older, newer in itertools.pairwise(packaged):
        run(dpkg, "--compare-versions", older, "lt", newer)


@pytest.mark.full
def test_editable_install_sdist_and_its_wheel_have_the_version_of_the_commit(source, tmp_path):
    version = f"1.2.0.dev20270102030405+g{commit(source)}"
    run(*build_command("build_editable"), cwd=source, CRONCORD_COMPILED="0")
    assert imported_version(source) == version
    run(*build_command("build_sdist"), cwd=source)
    run("tar", "-xf", source / f"dist/croncord-{version}.tar.gz", cwd=tmp_path)
    unpacked = tmp_path / f"croncord-{version}"
    run(*build_command("build_wheel"), cwd=unpacked, CRONCORD_COMPILED="0")
    with zipfile.ZipFile(unpacked / f"dist/croncord-{version}-py3-none-any.whl") as wheel:
        wheel.extractall(tmp_path / "installed")
    assert imported_version(tmp_path / "installed") == version
    lock = tmp_path / "installed/croncord/constraints.txt"
    assert lock.read_text() == (ROOT / "constraints.txt").read_text()


@pytest.mark.full
def test_copy_without_git_installs_as_editable_but_builds_no_wheel(source):
    commit(source)
    shutil.rmtree(source / ".git")
    run(*build_command("build_editable"), cwd=source, CRONCORD_COMPILED="0")
    command = build_command("build_wheel")
    done = subprocess.run(command, cwd=source, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "error: Cannot determine the version" in done.stderr


def test_changelog_names_the_commit_of_each_release_and_the_source_is_newer():
    releases = tomllib.loads((ROOT / "tests/data/releases/releases.toml").read_text())["release"]
    changelog = (ROOT / "CHANGELOG.md").read_text()
    for release in releases:
        number = Version(release["version"]).base_version
        section = changelog.split(f"\n## [{number}]")[1].split("\n## ")[0]
        assert f"Commit `{release['commit'][:8]}`" in section
        assert Version(declared_version(ROOT)) > Version(number)
