"""Each way to install CronCord passes over a Python that is too old, or names the remedy."""

import ast
import shutil
import subprocess
import sys
import tomllib

import pytest
import yaml
from packaging.requirements import Requirement

from tests import ROOT
from tests.support.ansible_role import PLAYBOOKS
from tests.support.system.source_copies import environment

PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
MINIMUM = PYPROJECT["project"]["requires-python"].removeprefix(">=")
NEEDS = f"CronCord needs Python {MINIMUM} or newer"
REMEDY = "install a newer one, such as python3.12"
INSTALL_TASKS = (PLAYBOOKS / "roles/croncord/tasks/install.yml").read_text()


@pytest.fixture
def host(tmp_path):
    """Run a command beside the build files, on a host whose only Python claims to be 3.9."""
    for name in ("Makefile", "constraints.txt", "pyproject.toml", "setup.py"):
        shutil.copy(ROOT / name, tmp_path)
    (tmp_path / "bin").mkdir()
    for name in ("make", "rm", "sed", "sh", "uname"):
        (tmp_path / "bin" / name).symlink_to(shutil.which(name))
    (tmp_path / "old").mkdir()
    (tmp_path / "old/sitecustomize.py").write_text(
        "import setuptools, sys; sys.version_info = (3, 9, 18)"
    )
    write_program(tmp_path / "bin/python3", f'PYTHONPATH={tmp_path}/old exec {sys.executable} "$@"')
    write_program(tmp_path / "bin/python3.11", "exit 127")  # pyenv, for an inactive version

    def run(*command):
        variables = environment(PATH=str(tmp_path / "bin"))
        variables.pop("PYTHON", None)
        return subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False
        )

    return run


def write_program(path, body):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o700)


def test_setup_names_the_remedy_in_one_line(host):
    done = host("python3", "setup.py", "egg_info")
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert line.startswith(NEEDS)
    assert REMEDY in line


def test_python_3_6_gets_as_far_as_that_message():
    ast.parse((ROOT / "setup.py").read_text(), feature_version=(3, 6))
    required = map(Requirement, PYPROJECT["build-system"]["requires"])
    old = [it for it in required if not it.marker or it.marker.evaluate({"python_version": "3.6"})]
    assert [(it.name, str(it.specifier)) for it in old] == [("setuptools", "")]


@pytest.mark.parametrize("target", ["demo", "test", "deb"])
def test_make_names_the_remedy_and_creates_no_environment(host, tmp_path, target):
    done = host("make", target)
    assert done.returncode == 2
    assert NEEDS in done.stderr
    assert REMEDY in done.stderr
    assert not (tmp_path / ".venv").exists()


def test_make_finds_a_newer_python(host, tmp_path):
    (tmp_path / "bin/python3.13").symlink_to(sys.executable)
    assert f"{tmp_path}/bin/python3.13 -m venv .venv" in host("make", "--dry-run", "demo").stdout


def test_make_says_to_delete_an_environment_with_an_old_python(host, tmp_path):
    write_program(tmp_path / ".venv/bin/python", 'exec python3 "$@"')
    done = host("make", "demo")
    assert done.returncode == 2
    assert "delete .venv, and run make again" in done.stderr


def test_make_does_not_take_a_half_created_environment_for_a_complete_one(host, tmp_path):
    (tmp_path / ".venv/bin").mkdir(parents=True)
    write_program(tmp_path / "bin/python3", '[ "$1" = -c ] || { : >.venv/bin/python; exit 1; }')
    assert host("make", "demo").returncode == 2
    assert not (tmp_path / ".venv/bin/python").exists()


def test_ansible_role_finds_a_newer_python_and_names_the_same_minimum(host, tmp_path):
    script = yaml.safe_load(INSTALL_TASKS)[0]["vars"]["croncord_find_python"]
    find = ["sh", "-c", script, "sh", "python3", "python3.12", "python3.11"]
    assert host(*find).stdout == ""
    (tmp_path / "bin/python3.12").symlink_to(sys.executable)
    assert host(*find).stdout == "python3.12\n"
    assert f"< ({MINIMUM.replace('.', ', ')})" in script
    assert NEEDS in INSTALL_TASKS
