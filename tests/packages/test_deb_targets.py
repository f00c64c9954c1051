"""The system and the Python for which `make deb` builds."""

import re
import subprocess

import pytest

from tests import ROOT
from tests.support.system.source_copies import environment

SYSTEMS = {
    "DEBIAN=12": ("deb12", "3.11"),
    "DEBIAN=13": ("deb13", "3.13"),
    "UBUNTU=24.04": ("ubuntu24.04", "3.12"),
}


def make_deb(variables):
    command = ["make", "--dry-run", "deb", *variables.split()]
    return subprocess.run(
        command, cwd=ROOT, env=environment(), capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("system", ["", *SYSTEMS])
def test_libraries_and_package_are_built_for_the_python_of_the_system(system):
    release, python = SYSTEMS[system or "DEBIAN=12"]
    commands = make_deb(system).stdout.replace("\\\n", "")
    pythons = re.findall(r"(\w+\.py) .*--python (\S+)", commands)
    assert pythons == [("wheelhouse.py", python), ("build.py", python)]
    assert f"--release {release}\n" in commands


@pytest.mark.parametrize("system", ["DEBIAN=11", "UBUNTU=22.04", "DEBIAN=12 UBUNTU=24.04"])
def test_unknown_system_is_refused_before_anything_is_built(system):
    done = make_deb(system)
    assert (done.returncode, done.stdout) == (2, "")
    assert f"no package for {system}." in done.stderr
    assert re.findall(r"\w+=[\d.]*\d", done.stderr.partition("Use one of")[2]) == list(SYSTEMS)


def test_release_has_a_package_for_every_system():
    script = (ROOT / "deploy/packages/release.sh").read_text()
    assert re.findall(r"^build .* deb (.*)", script, re.MULTILINE) == list(SYSTEMS)
