"""The system, the Python and the architecture for which `make deb` and `make rpm` build."""

import re
import subprocess

import pytest

from tests import ROOT
from tests.support.system.source_copies import environment

SYSTEMS = {
    "deb DEBIAN=12": ("deb12", "3.11"),
    "deb DEBIAN=13": ("deb13", "3.13"),
    "deb UBUNTU=24.04": ("ubuntu24.04", "3.12"),
    "deb UBUNTU=26.04": ("ubuntu26.04", "3.14"),
    "rpm RHEL=9": ("el9", "3.12"),
    "rpm RHEL=10": ("el10", "3.12"),
}
DEFAULTS = {"deb": SYSTEMS["deb DEBIAN=12"], "rpm": SYSTEMS["rpm RHEL=9"]}


def make(arguments):
    command = ["make", "--dry-run", *arguments.split()]
    return subprocess.run(
        command, cwd=ROOT, env=environment(), capture_output=True, text=True, check=False
    )


def values(option, arguments):
    """Return each build script that make would run, with its value of the option."""
    commands = make(arguments).stdout.replace("\\\n", "")
    return re.findall(rf"(\w+\.py) .*{option} (\S+)", commands)


@pytest.mark.parametrize("system", DEFAULTS | SYSTEMS)
def test_libraries_and_package_are_built_for_the_python_of_the_system(system):
    release, python = (DEFAULTS | SYSTEMS)[system]
    assert values("--python", system) == [("wheelhouse.py", python), ("build.py", python)]
    assert values("--release", system) == [("build.py", release)]


def test_two_packages_in_one_command_each_get_the_libraries_of_their_python():
    pythons = [python for _, python in values("--python", "rpm deb")]
    assert pythons == ["3.11", "3.11", "3.12", "3.12"]


@pytest.mark.parametrize("kind", DEFAULTS)
def test_libraries_and_package_are_built_for_the_same_architecture(kind):
    machines = values("--machine", f"{kind} WHEELHOUSE_ARCH=aarch64")
    assert machines == [("wheelhouse.py", "aarch64"), ("build.py", "aarch64")]


@pytest.mark.parametrize(
    "system", ["deb DEBIAN=11", "deb UBUNTU=22.04", "deb DEBIAN=12 UBUNTU=24.04", "rpm RHEL=8"]
)
def test_unknown_system_is_refused_before_anything_is_built(system):
    kind, variables = system.split(maxsplit=1)
    done = make(system)
    assert (done.returncode, done.stdout) == (2, "")
    assert f"no package for {variables}." in done.stderr
    offered = re.findall(r"\w+=[\d.]*\d", done.stderr.partition("Use one of")[2])
    assert [f"{kind} {it}" for it in offered] == [it for it in SYSTEMS if it.startswith(kind)]


def test_release_has_a_package_for_every_system():
    script = (ROOT / "deploy/packages/release.sh").read_text()
    assert re.findall(r"^build .* ((?:deb|rpm) .*)", script, re.MULTILINE) == list(SYSTEMS)
