"""constraints.txt locks what pyproject.toml requires, and a wheelhouse has the target's dependencies."""

import re
import subprocess
import sys
import tomllib
import zipfile

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from deploy.packages import wheelhouse
from deploy.packages.wheelhouse import locked_versions, target_markers
from tests import ROOT

LOCK = ROOT / "constraints.txt"
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROJECT = PYPROJECT["project"]
PYTHONS = re.findall(r"Python :: (3\.\d+)", "\n".join(PROJECT["classifiers"]))


@pytest.mark.parametrize("python", PYTHONS)
def test_lock_file_satisfies_every_requirement(python):
    markers = target_markers(python, "x86_64")
    locked = locked_versions(LOCK, markers)
    groups = [PYPROJECT["build-system"]["requires"], PROJECT["dependencies"]]
    groups += PROJECT["optional-dependencies"].values()
    unsatisfied = [
        str(it)
        for it in (Requirement(text) for group in groups for text in group)
        if it.marker is None or it.marker.evaluate(markers)
        if (name := canonicalize_name(it.name)) not in locked or locked[name] not in it.specifier
    ]
    assert unsatisfied == [], "run `make lock ONLY=NAME`"


def test_lock_file_has_only_exact_versions_and_no_index_or_path():
    line = re.compile(r"(#[^/]*|[a-z0-9-]+==[\w.]+( ; [^/]+)?)")
    assert [text for text in LOCK.read_text().splitlines() if not line.fullmatch(text)] == []


REQUIRES = {
    "croncord": ["web[fast]>=1", "yaml; extra == 'yaml'", "pytest; extra == 'test'"],
    "web": ["backport; python_version < '3.13'", "speedup; extra == 'fast'"],
}
PINS = """
web==1
yaml==1 ; python_full_version < '3.12'
yaml==2 ; python_full_version >= '3.12'
backport==1
speedup==1
pytest==1
"""


@pytest.fixture
def collect(tmp_path, monkeypatch):
    """Fill a wheelhouse from a fake index whose newest versions are 9; return its wheels."""

    def write_wheel(directory, name, version):
        path = directory / f"{name}-{version}-py3-none-any.whl"
        metadata = "".join(f"Requires-Dist: {it}\n" for it in REQUIRES.get(name, []))
        with zipfile.ZipFile(path, "w") as archive:
            archive.writestr(f"{name}-{version}.dist-info/METADATA", metadata)
        return path

    def fetch(wanted, directory, _python, _machine):
        for name, requirement in wanted.items():
            write_wheel(directory, name, requirement.partition("==")[2] or "9")

    def run(python, pins):
        arguments = [write_wheel(tmp_path, "croncord", "1"), tmp_path / "house"]
        arguments += [f"--python={python}", "--machine=x86_64"]
        if pins:
            (tmp_path / "lock").write_text(pins)
            arguments.append(f"--lock={tmp_path / 'lock'}")
        monkeypatch.setattr(wheelhouse, "fetch", fetch)
        monkeypatch.setattr(sys, "argv", ["wheelhouse.py", *map(str, arguments)])
        wheelhouse.main()
        return " ".join(sorted(it.name.split("-py3")[0] for it in (tmp_path / "house").iterdir()))

    return run


def test_wheelhouse_has_the_locked_dependencies_of_the_target_python(collect):
    assert collect("3.11", PINS) == "backport-1 croncord-1 speedup-1 web-1 yaml-1"
    assert collect("3.13", PINS) == "croncord-1 speedup-1 web-1 yaml-2"


def test_wheelhouse_without_a_lock_file_has_the_newest_versions(collect):
    assert collect("3.13", None) == "croncord-1 speedup-9 web-9 yaml-9"


@pytest.mark.parametrize(("old", "new"), [("speedup==1", ""), ("web==1", "web==0.9")])
def test_wheelhouse_refuses_an_outdated_lock_file(collect, old, new):
    with pytest.raises(SystemExit, match="make lock"):
        collect("3.11", PINS.replace(old, new))


@pytest.mark.parametrize(("machine", "warns"), [("x86_64", False), ("aarch64", True)])
def test_wheelhouse_warns_if_the_shim_is_for_another_architecture(tmp_path, capsys, machine, warns):
    with zipfile.ZipFile(tmp_path / "croncord.whl", "w") as archive:
        archive.writestr("croncord/node/compiled/zygote-x86_64", "")
    wheelhouse.warn_without_shim(tmp_path / "croncord.whl", machine)
    assert (f"no compiled shim for {machine}" in capsys.readouterr().err) == warns


def test_wheelhouse_names_the_architectures_if_a_wheel_is_missing(tmp_path, monkeypatch):
    failure = subprocess.CompletedProcess([], returncode=1)
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: failure)
    with pytest.raises(SystemExit, match=r"on armv7l\. .* x86_64 or aarch64"):
        wheelhouse.fetch({"cffi": "cffi==2"}, tmp_path, "3.11", "armv7l")
