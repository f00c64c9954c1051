"""The script with which the packages and the Ansible role release entries on removal."""

import os
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.marks import store_retargeted_jobs
from croncord.features.discovery.host.requests import find_entries
from croncord.features.imports.crontab.host_files import SPOOLS
from croncord.features.imports.crontab.marker import Marker, mark

DEPLOY = Path(__file__).parents[2] / "deploy"
MARKER = Marker("60e7e20d3aae0a37", datetime(2026, 3, 2, tzinfo=UTC))


def notice(root, which="pinned", program=("false",)):
    script = DEPLOY / "ansible/roles/croncord/files/release-entries"
    env = os.environ | {"CRONCORD_DISCOVERY_SAMPLES": str(root)}
    command = ["/bin/sh", script, which, *program]
    return subprocess.check_output(command, text=True, stderr=subprocess.STDOUT, env=env)


@pytest.fixture
def crontab(tmp_path):
    file = tmp_path / "etc/crontab"
    file.parent.mkdir()
    file.write_text(mark("0 3 * * * root backup", MARKER) + "\n")
    return file


@pytest.mark.parametrize(("which", "option"), [("pinned", " --keep-retargeted"), ("all", "")])
def test_a_successful_release_leaves_no_warning(tmp_path, crontab, which, option):
    program = f'echo "$*"; : >{crontab}'
    lines = notice(tmp_path, which, ("sh", "-c", program, "croncord")).splitlines()
    assert lines[1:] == [f"discover release --local --yes{option}"]


@pytest.mark.parametrize("program", [(), ("/missing/croncord",)])
def test_entries_are_listed_without_the_program(tmp_path, crontab, program):
    assert f"{crontab}, line 1" in notice(tmp_path, program=program)


def test_a_host_without_adopted_entries_gets_no_notice(tmp_path):
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/crontab").write_text("0 3 * * * root backup\n")
    assert notice(tmp_path) == ""


@pytest.mark.parametrize("name", ["/etc/crontab", "/etc/cron.d/a", *(f"{it}/ada" for it in SPOOLS)])
def test_the_printed_command_restores_a_crontab_exactly(tmp_path, name):
    line = " 0 3 * * * backup --password=hunter2 (job x): caf\xe9"
    file = tmp_path / name[1:]
    file.parent.mkdir(parents=True)
    file.write_text(f"# \xff\n{mark(line, MARKER)}\n {mark(line, MARKER).lstrip()}\n", "latin-1")
    text = notice(tmp_path)
    assert f"{file}, line 2" in text
    assert f"{file}, line 3" in text
    assert "hunter2" not in text
    assert "\\" not in text, "Ansible prints JSON, which would double it"
    command = next(it for it in text.splitlines() if "sed " in it).removeprefix("croncord:")
    subprocess.run(["/bin/sh", "-c", command.replace("FILE", str(file))], check=True)
    assert file.read_text("latin-1") == f"# \xff\n{line}\n{line}\n"


def test_the_entries_of_a_job_that_was_moved_get_no_warning(tmp_path, crontab):
    timer = tmp_path / "etc/systemd/system/backup.timer.d/croncord.conf"
    timer.parent.mkdir(parents=True)
    timer.write_text(mark("disabled", MARKER) + "\n")
    store_retargeted_jobs(Machine("n1", root=tmp_path), ["other", MARKER.job_id])
    assert "WARNING" not in notice(tmp_path)
    assert notice(tmp_path, "all").count("WARNING") == 2


def test_the_printed_command_leaves_the_line_of_a_job_that_was_moved(tmp_path, crontab):
    moved, line = crontab.read_text(), "0 4 * * * root report"
    crontab.write_text(moved + mark(line, Marker("j2", MARKER.at)) + "\n")
    store_retargeted_jobs(Machine("n1", root=tmp_path), [MARKER.job_id])
    text = notice(tmp_path)
    assert (f"{crontab}, line 1" in text, f"{crontab}, line 2" in text) == (False, True)
    command = next(it for it in text.splitlines() if "sed " in it).removeprefix("croncord:")
    subprocess.run(["/bin/sh", "-c", command.replace("FILE", str(crontab))], check=True)
    assert crontab.read_text() == f"{moved}{line}\n"


def test_an_adopted_timer_gets_its_commands(tmp_path):
    file = tmp_path / "etc/systemd/system/backup.timer.d/croncord.conf"
    file.parent.mkdir(parents=True)
    file.write_text(mark("disabled", MARKER) + "\n")
    (file.parents[1] / "backup.timer").write_text("[Timer]\nOnCalendar=daily\n")
    (found,), _ = find_entries(Machine("n1", root=tmp_path))
    assert found.marker == MARKER
    stamp = tmp_path / "var/lib/systemd/timers/stamp-backup.timer"
    commands = (
        f"rm '{file}' && touch -c '{stamp}' && "
        "systemctl daemon-reload && systemctl enable --now 'backup.timer'"
    )
    assert commands in notice(tmp_path)


@pytest.mark.parametrize(
    ("package", "action", "expected"),
    [("deb", "remove", True), ("deb", "upgrade", False), ("rpm", "0", True), ("rpm", "1", False)],
)
def test_only_a_removal_releases_entries_and_never_fails_for_it(
    tmp_path, package, action, expected
):
    script = (DEPLOY / "packages/deb/prerm").read_text()
    if package == "rpm":
        spec = (DEPLOY / "packages/croncord.spec").read_text()
        script = spec.partition("%preun\n")[2].partition("%postun")[0]
    script = script.replace("/usr/lib/croncord", str(tmp_path)).replace("/run/", f"{tmp_path}/run/")
    names = ["release-entries", "removal-notice"]
    for name in names:
        (tmp_path / name).write_text(f"#!/bin/sh\necho {name}\nexit 1\n")
        (tmp_path / name).chmod(0o700)
    output = subprocess.check_output(["/bin/sh", "-ec", script, "prerm", action], text=True)
    assert output.splitlines()[:2] == (names if expected else [])
