"""Last starts, anacron's entries, and lines that do nothing."""

import os
import threading
from datetime import UTC, datetime, timedelta

import pytest

from croncord.features.discovery.host.activity import cron_log, report
from tests.support.system.sample_host import APP, START, SampleHost

SYSTEMD = "leaves its work to systemd"
CERTBOT = r"test -x /usr/bin/certbot -a \! -d /run/systemd/system && perl -e 'sleep 9' && certbot -q renew"
DEFERRING = [
    CERTBOT,
    "[ -x /opt/job ] && if [ ! -d /run/systemd/system ]; then /opt/job; fi",
    "test -e /run/systemd/system || SERVICE_MODE=1 /opt/job -A -r",
    "if [ ! -d /run/systemd/system ] && [ -x /opt/job ] ; then /opt/job ; fi",
    "[ -d /run/systemd/system ] && exit 0; /opt/job",
    "command -v sa1 > /dev/null && sa1 1 1",
]
HOUR = timedelta(hours=1)


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(report, "SECONDS", None)
    host = SampleHost(tmp_path)
    for name in ("/bin/sh", "/usr/bin/certbot", "/usr/sbin/anacron", "/opt/job"):
        script(host, name, "work")
    script(host, "/opt/bin/sa1", "# Skip\nset -e\n\n[ ! -d /run/systemd/system ] || exit 0\nwork")
    host.machine.path("/run/systemd/system").mkdir(parents=True)
    return host


def script(host, name, text):
    host.write(name, f"#!/bin/sh\n{text}\n").chmod(0o755)


def entry(host, command):
    host.write(APP, f"PATH=/opt/bin\n0 * * * * root {command}\n")
    return host.scan().entries[0]


def logged(at, command, user="root", host="localhost"):
    return f"{at.isoformat()} {host} CRON[7]: ({user}) CMD ({command})\n"


@pytest.mark.parametrize(
    ("command", "cause"),
    [
        *((it, SYSTEMD) for it in DEFERRING),
        ("test -x /usr/sbin/anacron || { cd / && run-parts /etc/cron.daily; }", "to anacron"),
        ("[ -x /opt/gone ] && /opt/gone", "/opt/gone does not exist"),
        ("cd /srv && php /opt/gone.php >>log 2>&1", "/opt/gone.php does not exist"),
        (
            r"if [ -x /usr/share/gone ] && [ $(date +\%d) -le 7 ]; then work; fi",
            "gone does not exist",
        ),
        ("command -v gone >/dev/null && gone", "gone does not exist"),
    ],
)
def test_a_line_that_does_nothing_is_refused(host, command, cause):
    found = entry(host, command)
    assert cause in found.idle
    assert (found.obstacle, found.is_active) == (found.idle, True)
    assert not host.scan(drafts="all").drafts


@pytest.mark.parametrize("command", DEFERRING)
def test_a_deferring_line_works_without_systemd(host, command):
    host.machine.path("/run/systemd/system").rmdir()
    assert not entry(host, command).idle


@pytest.mark.parametrize(
    "command",
    [
        "cd /srv && [ -f import.csv ] && /opt/job",
        "[ -f /usr/share/app/import.csv ] && /opt/job",
        "[ -d /mnt/backup ] && /mnt/backup/run",
        "[ -x /opt/job ] && /opt/job",
        "test -x /usr/bin/certbot || install-certbot",
        "command -v gone || install-it",
        ". /etc/profile; command -v gone && gone",
        "/opt/gone || alert",
        "/opt/gone; /opt/job",
        "/opt/gone 2>&1 | mail root",
        "/opt/gone $(work)",
        "/opt/*/job",
        "$HOME/job",
        "gone",
        "true",
        "[ -d /run/systemd/system ] && /opt/job",
        "[ ! -d /run/systemd/system -o -f /srv/force ] && /opt/job",
        "[ -f /run/systemd/system ] || /opt/job",
        "test -x /usr/sbin/anacron || cd / && /opt/job",
        "([ -d /run/systemd/system ] && exit); /opt/job",
        "if [ ! -d /run/systemd/system ]; then old; else new; fi",
        "if [ 'unclosed",
    ],
)
def test_a_line_that_may_work_is_not_idle(host, command):
    found = entry(host, command)
    assert (found.idle, found.obstacle) == ("", "")


def test_a_deferring_line_names_its_timer(host):
    assert entry(host, CERTBOT).idle.endswith("check that its timer is enabled")
    timer = host.write("/etc/systemd/system/app.timer", "[Timer]\nOnCalendar=daily\n")
    (timer.parent / "timers.target.wants").mkdir()
    (timer.parent / "timers.target.wants/app.timer").symlink_to("../app.timer")
    assert entry(host, CERTBOT).idle.endswith("see app.timer")


def test_an_adopted_line_that_does_nothing_can_be_released(host):
    entry(host, "/opt/job")
    order = host.adopt(APP)
    host.machine.path("/opt/job").unlink()
    [found] = host.scan().entries
    assert found.idle
    assert not found.obstacle
    assert host.move(order, "release").outcome == "done"


def test_a_script_is_idle_only_if_it_exits_before_any_work(host):
    leaves = "if [ -d /run/systemd/system ]; then\n  # see the timer\n  exit 0\nfi\nwork"
    script(host, "/etc/cron.daily/a", leaves)
    script(host, "/etc/cron.daily/b", f"work\n{leaves}")
    assert [SYSTEMD in it.idle for it in host.scan().entries] == [True, False]


def test_the_last_start_is_that_of_the_same_host_user_and_command(host):
    printed = r'echo a%b \ "\303\274"^Itab '
    host.write(
        "/var/log/syslog.1", logged(START - 3 * HOUR, printed) + logged(START - 2 * HOUR, printed)
    )
    host.write(
        "/var/log/syslog",
        logged(START - HOUR, printed, user="bob")
        + logged(START - HOUR, printed, host="elsewhere")
        + logged(START - HOUR, f"{printed}more"),
    )
    found = entry(host, 'echo a\\%b \\\\ "ü"\ttab %input')
    assert (found.last_start, found.last_result, found.last_note) == (START - 2 * HOUR, "", "")
    assert host.entries(APP)[0].last_start is None, "a brief scan reads no log"


@pytest.mark.parametrize("printed", ["  job", "job"])
def test_cron_may_log_the_blanks_before_a_command(host, printed):
    host.write("/var/log/syslog", logged(START - HOUR, printed))
    assert entry(host, "  job").last_start == START - HOUR


def test_a_traditional_timestamp_can_be_from_last_year(host):
    log = host.write("/var/log/cron", "Dec 31 23:00:01 localhost CROND[7]: (root) CMD (job)\n")
    os.utime(log, (0, START.timestamp()))
    assert entry(host, "job").last_start == datetime(2025, 12, 31, 23, 0, 1).astimezone(UTC)


def test_a_missing_start_is_explained(host, monkeypatch):
    assert entry(host, "job").last_note == "this host has no log of cron's starts"
    host.machine.path("/var/log/cron").mkdir(parents=True)
    assert entry(host, "job").last_note.startswith("cannot read /var/log/cron: ")
    monkeypatch.setattr(cron_log, "TAIL_BYTES", 100)
    host.write("/var/log/syslog.1", logged(START - 3 * HOUR, "job"))
    host.write("/var/log/syslog", logged(START - 2 * HOUR, "job") + logged(START - HOUR, "other"))
    assert entry(host, "job").last_note.endswith("since 2026-03-04 04:06:20 UTC")


def test_lines_with_one_command_do_not_claim_its_start(host):
    host.write("/var/log/syslog", logged(START - HOUR, "job"))
    assert "another line" in entry(host, "job\n@yearly root job").last_note


def test_syslog_counts_only_before_the_journal_which_knows_the_sender(host, monkeypatch):
    class Journal:
        def first(self, *_):
            return START - 2 * HOUR

        def last(self, message, *senders):
            assert set(senders) == {"_UID=0"}
            return START if message == "MESSAGE=(root) CMD (real)" else None

    monkeypatch.setattr(cron_log, "Journal", Journal)
    monkeypatch.setattr(cron_log.systemd, "is_booted", lambda _: True)
    host.write("/var/log/syslog", logged(START - 3 * HOUR, "old") + logged(START - HOUR, "forged"))
    log = cron_log.CronLog(host.machine, logs_as_user=False)
    found = [log.last_start("root", it).at for it in ("real", "old", "forged")]
    assert found == [START, START - 3 * HOUR, None]


def test_files_that_hang_do_not_block_the_list(host, monkeypatch):
    end = threading.Event()
    monkeypatch.setattr(report, "SECONDS", 0)
    monkeypatch.setattr(report, "_why_idle", lambda *_: end.wait())
    monkeypatch.setattr(cron_log.CronLog, "last_start", lambda *_: end.wait())
    try:
        assert "in time" in entry(host, "job").last_note
        assert "in time" in host.scan(drafts="all").drafts[0].warnings[-1]
    finally:
        end.set()


def test_anacron_entries_have_their_stamps(host):
    host.write(
        "/etc/anacrontab",
        "# 1 5 old x\nHOME=/root\n1\t5\tcron.daily\tnice run-parts \\\n/etc/cron.daily\n"
        "3 0 dump PGPASSWORD=hunter22 dump\n@monthly 9 report report\n",
    )
    os.utime(host.write("/var/spool/anacron/cron.daily", "20260304\n"), (0, START.timestamp()))
    host.write("/var/spool/anacron/dump", "")
    script(host, "/etc/cron.daily/a", "work")
    entries = host.scan().entries
    assert [(it.line, it.schedule, it.command, it.last_start) for it in entries] == [
        (3, "@daily", "nice run-parts /etc/cron.daily", START),
        (5, "every 3 days", "PGPASSWORD=*** dump", None),
        (6, "@monthly", "report", None),
        (0, "@daily", "/etc/cron.daily/a", START),
    ]
    assert {it.kind for it in entries} == {"script"}
    host.machine.path("/usr/sbin/anacron").unlink()
    assert host.scan().entries[0].obstacle == "anacron is not installed"
