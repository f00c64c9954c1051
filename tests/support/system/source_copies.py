"""Temporary git repositories to build from, so that no test changes the checkout or its .venv."""

import os
import shutil
import subprocess

from tests import ROOT

BUILD_FILES = """
    .git_archival.txt .gitattributes .gitignore CHANGELOG.md LICENSE MANIFEST.in Makefile README.md
    constraints.txt pyproject.toml setup.py deploy/build_version.py
""".split()  # noqa: SIM905
REAL_CLOCK = {"UNSHIFTED_CLOCK": "1"}
"""For downloads: under tests/in_ten_years.sh, certificates and signatures would appear expired."""


def environment(**variables):
    """Return the environment without the settings of the user's git, of make and of CronCord."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("GIT_", "MAKE", "CRONCORD_")) and name != "PYTHONPATH"
    }
    return inherited | {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"} | variables


def run(*command, cwd=None, stdin="", **variables):
    """Run a command, require success, and return its standard output."""
    done = subprocess.run(
        [*map(str, command)],
        cwd=cwd,
        env=environment(**variables),
        input=stdin,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{command}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout


def commit(directory, time="2027-01-02T03:04:05Z"):
    """Commit all files, and return the abbreviated hash."""
    run("git", "init", "-q", cwd=directory)
    run("git", "add", "--all", cwd=directory)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.net"]
    times = {"GIT_COMMITTER_DATE": time, "GIT_AUTHOR_DATE": "2020-01-01T00:00:00Z"}
    run(*git, "commit", "-q", "--allow-empty", "-m", "A change", cwd=directory, **times)
    return run("git", "rev-parse", "HEAD", cwd=directory)[:8]


def copy_build_files(directory):
    """Copy what a build needs besides the package itself."""
    (directory / "deploy").mkdir(parents=True)
    for name in BUILD_FILES:
        shutil.copy(ROOT / name, directory / name)
    shutil.copytree(ROOT / "docs", directory / "docs", ignore=shutil.ignore_patterns("__pycache__"))
    # If the tests run in an archive, git has replaced the placeholder with that archive's commit.
    if not (ROOT / ".git").exists():
        (directory / ".git_archival.txt").write_text("$" + "Format:%ct %H$\n")


def clone_of_working_tree(directory):
    """Create a repository with one commit: the current files of the product, committed or not."""
    copy_build_files(directory)
    for name in (
        "croncord",
        "deploy/packages",
        "deploy/helm",
        "deploy/ansible/roles/croncord/files",
    ):
        shutil.copytree(ROOT / name, directory / name, ignore=shutil.ignore_patterns("__pycache__"))
    commit(directory, "2020-01-02T03:04:05Z")  # in the past, because packages clamp times to it
    return directory
