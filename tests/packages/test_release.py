"""`make release`: what it refuses, and that it is reproducible."""

import shutil
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.prerequisites import needs
from tests.support.system.source_copies import (
    clone_of_working_tree,
    commit,
    environment,
    run,
)

TOOLS = ("cc", "dpkg-deb", "rpmbuild")


@pytest.fixture
def refusal(tmp_path):
    """Run the release script in a repository that has nothing else, and return its error."""
    script = tmp_path / "clone/deploy/packages/release.sh"
    script.parent.mkdir(parents=True)
    shutil.copy(ROOT / "deploy/packages/release.sh", script)
    commit(tmp_path / "clone")
    (tmp_path / "bin").mkdir()
    for name in ("bash", "dirname", "git", "uname"):
        (tmp_path / "bin" / name).symlink_to(shutil.which(name))
    for name in TOOLS:
        (tmp_path / "bin" / name).symlink_to(shutil.which("false"))

    def release(**more):
        variables = environment(PATH=str(tmp_path / "bin"), CC="cc", **more)
        done = subprocess.run([script], env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == 1
        return done.stderr

    return release


@pytest.mark.parametrize("tool", TOOLS)
def test_release_fails_if_a_tool_is_missing(refusal, tool, tmp_path):
    (tmp_path / "bin" / tool).unlink()
    assert f"{tool} is missing" in refusal()


def test_release_refuses_uncommitted_files(refusal, tmp_path):
    (tmp_path / "clone/new.py").touch()
    assert "Commit or remove them.\n?? new.py" in refusal()


def test_release_refuses_another_architecture(refusal):
    assert "on a host whose architecture is riscv64" in refusal(WHEELHOUSE_ARCH="riscv64")


@pytest.mark.slow
@needs("cc")
@needs("rpmbuild")
def test_two_clones_release_identical_files(tmp_path):
    full = clone_of_working_tree(tmp_path / "full")
    run("git", "clone", "--depth=1", full.as_uri(), tmp_path / "shallow")
    for clone in (full, tmp_path / "shallow"):
        run("make", "release", f"PYTHON={sys.executable}", cwd=clone)
    release = full / "dist/release"
    checked = run("sha256sum", "--check", tmp_path / "shallow/dist/release/SHA256SUMS", cwd=release)
    debs = ("*+deb12_*.deb", "*+deb13_*.deb", "*+ubuntu24.04_*.deb", "*+ubuntu26.04_*.deb")
    rpms = ("*.el9.*.rpm", "*.el10.*.rpm")
    for pattern in ("*.whl", "*.tar.gz", "croncord-chart-*.tgz", *debs, *rpms):
        (file,) = release.glob(pattern)
        assert f"{file.name}: OK" in checked
