"""The RPM's scriptlets, in a directory that stands in for the root, with a stand-in for systemctl."""

import re
import subprocess

import pytest

from tests import ROOT

SPEC = (ROOT / "deploy/packages/croncord.spec").read_text()
MACROS = dict(re.findall(r"^%global (\w+) (.*)", SPEC, re.MULTILINE)) | {"wanted_python": "3.12"}
RESTART = "try-restart croncord.service"


@pytest.fixture
def scriptlet(tmp_path):
    for directory in ("run/systemd/system", "etc/croncord", "usr/lib/croncord/lib/python3.12"):
        (tmp_path / directory).mkdir(parents=True)
    for program in ("systemctl", "usr/lib/croncord/set-up"):
        (tmp_path / program).write_text('#!/bin/sh\necho "$*"\n')
        (tmp_path / program).chmod(0o700)

    def run(name, installed):
        script = SPEC.split(f"\n%{name}\n")[1].split("\n\n")[0]
        for macro, text in MACROS.items():
            script = script.replace(f"%{{{macro}}}", text)
        script = re.sub(r"/(?=etc/|run/|usr/)", f"{tmp_path}/", script)
        command = ["/bin/sh", "-ec", script, name, str(installed)]
        output = subprocess.check_output(command, env={"PATH": f"{tmp_path}:/usr/bin"}, text=True)
        return output.replace(str(tmp_path), "")

    return run


def test_first_installation_names_the_next_commands(scriptlet):
    output = scriptlet("post", installed=1)
    assert "croncord cluster init" in output
    assert "rpmsave" not in output


def test_reinstallation_says_how_to_restore_the_saved_configuration(scriptlet, tmp_path):
    (tmp_path / "etc/croncord/croncord.toml.rpmsave").touch()
    output = scriptlet("post", installed=1)
    assert "mv /etc/croncord/croncord.toml.rpmsave /etc/croncord/croncord.toml\n" in output
    assert "cluster init" not in output
    assert "rpmsave" not in scriptlet("post", installed=2)


def test_upgrade_restarts_the_node_after_the_old_files_are_deleted(scriptlet):
    assert RESTART not in scriptlet("post", installed=2)
    assert RESTART in scriptlet("posttrans", installed=2)


def test_upgrade_to_another_python_restarts_the_node_before_its_modules_are_deleted(
    scriptlet, tmp_path
):
    libraries = tmp_path / "usr/lib/croncord/lib"
    (libraries / "python3.11/site-packages/croncord/__pycache__").mkdir(parents=True)
    assert RESTART in scriptlet("post", installed=2)
    assert RESTART not in scriptlet("posttrans", installed=2)
    assert [it.name for it in libraries.iterdir()] == ["python3.12"]
