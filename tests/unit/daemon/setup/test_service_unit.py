"""The unit for a node that was started by hand."""

import configparser
import os
import pwd
import subprocess
import sys

import jinja2
import pytest

from croncord.__main__ import main
from croncord.daemon.setup.service_unit import (
    environment_file_text,
    network_environment,
    unit_of,
)
from tests import ROOT

ROLE_TEMPLATE = ROOT / "deploy/ansible/roles/croncord/templates/environment.j2"


@pytest.fixture(autouse=True)
def _called_as_installed(monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/opt/croncord/bin/croncord"])


def unit(*arguments, **environment):
    return unit_of(["serve", *arguments, "--print-unit"], environment)


def test_systemd_restarts_a_hung_daemon_and_leaves_its_scripts_running():
    assert {"WatchdogSec=60", "Restart=always", "KillMode=process"} <= {*unit().splitlines()}


def service(*arguments, **environment):
    parser = configparser.RawConfigParser()
    parser.optionxform = str
    parser.read_string(unit(*arguments, **environment))
    return dict(parser["Service"])


@pytest.mark.parametrize(
    ("argument", "written"),
    [
        ("10.0.0.1:8470", "10.0.0.1:8470"),
        ("room=2 b", '"room=2 b"'),
        ("100%", "100%%"),
        ("$HOME", "$$HOME"),
        ('a"\\b', r'"a\"\\b"'),
        ("", '""'),
    ],
)
def test_systemd_reads_the_command_line_as_the_shell_did(argument, written):
    command = service("--label", argument)["ExecStart"]
    assert command.endswith(f"/croncord serve --label {written}")


def test_it_runs_here_where_relative_paths_of_the_command_line_lead(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    assert service()["WorkingDirectory"] == str(tmp_path)


def test_settings_of_the_environment_are_kept_but_not_the_token():
    written = unit(
        CRONCORD_DATA_DIR="/srv/cron jobs",
        CRONCORD_LABEL="share=100% cost=$5",
        CRONCORD_JOIN_TOKEN="join_secret",
        CRONCORD_URL="http://10.0.0.1:8470",
        HOME="/root",
    )
    assert [line for line in written.splitlines() if line.startswith("Environment=")] == [
        'Environment="CRONCORD_DATA_DIR=/srv/cron jobs"',
        'Environment="CRONCORD_LABEL=share=100%% cost=$5"',
    ]


def test_proxy_and_ca_variables_are_kept(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    written = unit(https_proxy="proxy:3128", NO_PROXY="a, b", HTTP_PROXY="", SSL_CERT_FILE="ca.pem")
    assert [line for line in written.splitlines() if line.startswith("Environment")] == [
        "Environment=https_proxy=proxy:3128",
        'Environment="NO_PROXY=a, b"',
        f"Environment=SSL_CERT_FILE={tmp_path}/ca.pem",
        "EnvironmentFile=-/etc/croncord/environment",
    ]


def test_a_proxy_password_stays_out_of_the_unit(monkeypatch, capsys, tmp_path):
    monkeypatch.setenv("HTTPS_PROXY", "http://cron:hunter2@proxy:3128")
    assert main(["serve", "--data-dir", str(tmp_path), "--print-unit"]) == 0
    printed = capsys.readouterr()
    assert "hunter2" not in printed.out + printed.err
    assert "Set HTTPS_PROXY in /etc/croncord/environment" in printed.err


def test_the_environment_file_preserves_special_characters(tmp_path):
    proxy = "http://CORP\\cron:a'b\"c $HOME`id`%40@proxy:3128"
    text = environment_file_text(network_environment({"HTTPS_PROXY": proxy, "HOME": "/root"}))
    shell = subprocess.run(
        ["sh"], input=f'{text}printf %s "$HTTPS_PROXY"', capture_output=True, text=True, check=True
    )
    assert shell.stdout == proxy

    jinja = jinja2.Environment(trim_blocks=True)  # noqa: S701
    template = jinja.from_string(ROLE_TEMPLATE.read_text())
    assert template.render(croncord_network_values={"HTTPS_PROXY": proxy, "NO_PROXY": []}) == text


def test_the_user_is_the_caller_whatever_su_left_in_the_environment(monkeypatch):
    monkeypatch.setenv("USER", "alice")
    monkeypatch.setenv("LOGNAME", "alice")
    assert service()["User"] == pwd.getpwuid(os.geteuid()).pw_name


@pytest.mark.parametrize(
    ("called", "program"),
    [
        ("/home/ann/.local/bin/croncord", "/home/ann/.local/bin/croncord"),
        ("/srv/croncord/__main__.py", f"{sys.executable} -m croncord"),
    ],
)
def test_the_program_is_the_one_that_was_called(monkeypatch, called, program):
    monkeypatch.setattr(sys, "argv", [called])
    assert service()["ExecStart"] == f"{program} serve"
