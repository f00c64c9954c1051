"""`croncord discover release --local`, on sample files and without any node."""

import json
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from croncord.__main__ import main
from croncord.features.discovery import cli_local
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.files import Receipts
from croncord.features.discovery.host.machine import Machine, Process
from croncord.features.discovery.host.requests import scan
from croncord.features.discovery.messages import Scan
from croncord.features.imports.crontab.marker import Marker, mark

pytestmark = pytest.mark.heavy

ADOPTED_AT = datetime(2026, 3, 2, 9, 41, 12, tzinfo=UTC)
BACKUP, REPORT = "0 3 * * * root backup", "0 4 * * * root report"
FIRST, SECOND = mark(BACKUP, Marker("j1", ADOPTED_AT)), mark(REPORT, Marker("j2", ADOPTED_AT))


@pytest.fixture
def host(tmp_path, monkeypatch, capsys):
    def sleep(seconds):
        host.now += timedelta(seconds=seconds)

    def release(*options):
        status = main(["discover", "release", "--local", *options])
        return status, *capsys.readouterr()

    host = SimpleNamespace(
        file=tmp_path / "etc/cron.d/app",
        now=datetime(2026, 3, 3, 12, 0, 55, tzinfo=UTC),
        release=release,
        lines=lambda: host.file.read_text().splitlines(),
    )
    host.file.parent.mkdir(parents=True)
    host.file.write_text(f"{FIRST}\n{SECOND}\n")
    monkeypatch.setenv("CRONCORD_DISCOVERY_SAMPLES", str(tmp_path))
    machine = cli_local.this_machine()
    assert machine.root == tmp_path
    machine.now = lambda: host.now
    monkeypatch.setattr(cli_local, "this_machine", lambda: machine)
    monkeypatch.setattr(cli_local, "time", SimpleNamespace(sleep=sleep))
    return host


def test_all_entries_are_restored_in_the_middle_of_a_minute(host):
    status, out, err = host.release("--yes")
    assert (status, out.splitlines()[-1]) == (0, "Released 2 entries.")
    assert (host.lines(), host.now.second) == ([BACKUP, REPORT], 10)
    assert "connects to its cluster again" in err
    assert "No adopted entries" in host.release("--yes")[2]


def test_one_entry_is_selected_by_its_job_or_its_id(host):
    assert host.release("--job", "j2", "--yes")[0] == 0
    assert host.lines() == [FIRST, REPORT]
    (item,) = json.loads(host.release("--dry-run", "--json")[1])["items"]
    result = json.loads(host.release(f"web1:{item['id']}", "--yes", "--json")[1])
    assert [it["status"] for it in result["progress"]["items"]] == ["released"]
    assert host.lines() == [BACKUP, REPORT]


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ([], 1),
        (["--dry-run", "--yes"], 0),
        (["--job", "", "--yes"], 5),
        (["", "--yes"], 5),
        (["--node", "n1", "--yes"], 2),
        (["abc", "--job", "j1", "--yes"], 2),
    ],
)
def test_nothing_changes_without_a_clear_confirmed_request(host, options, status):
    assert (host.release(*options)[0], host.lines()) == (status, [FIRST, SECOND])


def test_only_root_can_restore_entries(host, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 12345)
    monkeypatch.setattr(Machine, "is_sample", False)
    status, _, err = host.release("--yes")
    assert (status, "sudo" in err, host.lines()) == (4, True, [FIRST, SECOND])


def test_entries_are_restored_with_a_warning_if_cron_is_not_running(host, monkeypatch):
    monkeypatch.setattr(CronDaemon, "is_running", False)
    status, out, _ = host.release("--yes")
    assert (status, host.lines()) == (0, [BACKUP, REPORT])
    assert "warning: cron is not running" in out


@pytest.mark.parametrize(
    ("command", "is_node"),
    [
        ("/usr/bin/python3.11 -I /usr/bin/croncord serve --config x", True),
        ("/opt/venv/bin/python -m croncord serve", True),
        ("python3 -m mkdocs serve", False),
        ("croncord discover release --local", False),
    ],
)
def test_a_running_node_causes_a_warning(host, monkeypatch, command, is_node):
    def processes(_machine, *programs):
        words = command.split()
        return [Process(words, 0, Path(words[0]))] if Path(words[0]).name in programs else []

    monkeypatch.setattr(Machine, "processes", processes)
    assert ("a node runs on this host" in host.release("--dry-run")[2]) == is_node


def test_an_enabled_copy_is_kept_with_a_warning(host):
    host.file.write_text(f"{FIRST}\n{BACKUP}\n")
    assert "it will run twice" in host.release("--yes")[1]
    assert host.lines() == [BACKUP, BACKUP]


def test_the_wait_for_an_open_editor_ends_as_a_failure(host, monkeypatch):
    crontab = host.file.parents[2] / "var/spool/cron/crontabs/ada"
    crontab.parent.mkdir(parents=True)
    crontab.write_text(mark("0 5 * * * own", Marker("j3", ADOPTED_AT)) + "\n")
    monkeypatch.setattr(CronDaemon, "is_edited", lambda _, owner: owner == "ada")
    status, out, _ = host.release("--yes")
    assert (status, out.splitlines()[-1]) == (1, "Released 2 entries.")
    assert "failed: `crontab -e` is open" in out


def test_an_unreadable_file_is_no_success(host):
    (host.file.parents[1] / "crontab").mkdir()
    status, _, err = host.release("--yes")
    assert (status, host.lines()) == (1, [BACKUP, REPORT])
    assert "may have more adopted entries: cannot read /etc/crontab" in err


def test_a_removal_keeps_the_entry_of_a_job_that_can_run_elsewhere(host):
    scan(cli_local.this_machine(), Scan(retargeted=("j1",)))
    status, _, err = host.release("--keep-retargeted", "--yes")
    assert (status, host.lines()) == (0, [FIRST, REPORT])
    assert "other nodes: /etc/cron.d/app, line 1" in err
    assert "can run on other nodes" in host.release("--yes")[1]
    assert host.lines() == [BACKUP, REPORT]


def test_the_table_has_the_names_of_the_jobs_and_json_has_their_ids(host):
    scan(cli_local.this_machine(), Scan(retargeted=(), job_names=(("j1", "nightly"),)))
    rows = host.release("--dry-run")[1].splitlines()[1:3]
    assert [row.split()[2] for row in rows] == ["nightly", "j2"]
    status, out, _ = host.release("--job", "nightly", "--yes", "--json")
    assert (status, [it["job"] for it in json.loads(out)["items"]]) == (0, ["j1"])
    assert host.lines() == [BACKUP, SECOND]


@pytest.mark.parametrize(("reported_after", "waited"), [(30, 31), (999, 75)])
def test_a_running_node_gets_time_to_report_the_release(host, monkeypatch, reported_after, waited):
    def sleep(seconds):
        sleeps.append(seconds)
        if sum(sleeps) == reported_after:
            Receipts(cli_local.this_machine()).set_reported("j1")

    sleeps, host.now = [], host.now.replace(second=20)
    monkeypatch.setattr(cli_local, "_has_node", lambda _: True)
    monkeypatch.setattr(cli_local.time, "sleep", sleep)
    status, _, err = host.release("--job", "j1", "--yes")
    assert (status, sum(sleeps)) == (0, waited)
    assert ("does not know" in err) == (reported_after > waited)
