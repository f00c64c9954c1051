"""The periodic check repeats its last reply only while the subprocess would give the same."""

import os
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path

import msgspec
import pytest

from croncord.errors import Unreachable
from croncord.features.discovery import host_process
from croncord.features.discovery.host import RECEIPTS
from croncord.features.discovery.inputs import last_check, recording, status
from croncord.features.discovery.inputs.status import Inputs, Status, digest_of, status_of
from croncord.features.discovery.messages import Inventory, Scan
from tests.support.system.checked_host import PERIODIC, CheckedHost
from tests.support.system.sample_host import APP, SPOOL

pytestmark = pytest.mark.heavy

UNITS = "/etc/systemd/system"
SCRIPT = "/etc/cron.daily/report"


@pytest.fixture
async def host(tmp_path, monkeypatch):
    host = CheckedHost(tmp_path, monkeypatch)
    host.write(APP, "0 3 * * * root backup\n")
    host.adopt(APP)
    await host.settle()
    return host


def link(host, name, target):
    path = host.machine.path(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(host.machine.path(target))


def edit_without_trace(host):
    """Keep the inode, the size and the modification time."""
    path = host.machine.path(APP)
    before = path.stat()
    path.write_text(path.read_text().replace("0 3", "0 4"))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def save_like_crontab(host):
    new = host.write(f"{SPOOL}/.new", "0 6 * * * other\n")
    new.replace(new.with_name("ada"))


def add_timer(host, folder):
    host.write(f"{folder}/sync.timer", "[Timer]\nOnCalendar=daily\n")
    host.write(f"{folder}/sync.service", "[Service]\nExecStart=/bin/sync\n")
    link(host, f"{folder}/timers.target.wants/sync.timer", f"{folder}/sync.timer")


def add_user_timer(host):
    host.write("/etc/passwd", "ada:x:1000:1000::/home/ada:/bin/sh\n")
    add_timer(host, "/home/ada/.config/systemd/user")


def add_linked_crontab(host):
    host.write("/srv/1/crontab", "0 1 * * * root one\n")
    host.write("/srv/2/crontab", "0 2 * * * root two\n")
    link(host, "/srv/current", "/srv/1")
    link(host, "/etc/cron.d/deployed", "/srv/current/crontab")


CRON_CHANGES = {
    "edit in place": edit_without_trace,
    "new system crontab": lambda it: it.write("/etc/crontab", "0 5 * * * root new\n"),
    "new file in cron.d": lambda it: it.write("/etc/cron.d/new", "0 5 * * * root new\n"),
    "new spool": lambda it: it.write(f"{SPOOL}/ada", "0 5 * * * own\n"),
    "crontab -e": save_like_crontab,
    "linked crontab": add_linked_crontab,
    "edit behind a link": lambda it: it.write("/srv/1/crontab", "0 7 * * * root one\n"),
    "deployment behind a link": lambda it: link(it, "/srv/current", "/srv/2"),
    "new script": lambda it: it.write(SCRIPT, "").chmod(0o755),
    "mode of a script": lambda it: it.machine.path(SCRIPT).chmod(0o644),
    "anacrontab": lambda it: it.write("/etc/anacrontab", "1 5 daily report\n"),
    "anacron installed": lambda it: it.write("/usr/sbin/anacron", ""),
    "receipt": lambda it: it.write(f"{RECEIPTS}/job-1", "2026-03-04T05:06:20+00:00"),
    "removed file": lambda it: it.machine.path(APP).unlink(),
}
TIMER_CHANGES = {
    "new timer": lambda it: add_timer(it, UNITS),
    "edited service": lambda it: it.write(f"{UNITS}/sync.service", "[Service]\nExecStart=/bin/a\n"),
    "drop-in": lambda it: it.write(f"{UNITS}/sync.timer.d/a.conf", "[Timer]\nOnCalendar=weekly\n"),
    "edited drop-in": lambda it: it.write(f"{UNITS}/sync.timer.d/a.conf", "[Timer]\n"),
    "drop-in for all timers": lambda it: it.write(
        "/run/systemd/system/timer.d/b.conf", "[Timer]\nOnCalendar=monthly\n"
    ),
    "disabled timer": lambda it: shutil.rmtree(it.machine.path(f"{UNITS}/timers.target.wants")),
    "user timer": add_user_timer,
}


@pytest.mark.parametrize("changes", [CRON_CHANGES, TIMER_CHANGES], ids=["cron", "systemd"])
async def test_next_check_shows_each_change(host, changes):
    for name, change in changes.items():
        before = await host.check()
        change(host)
        assert before != await host.check() == host.scan(is_brief=True), name
        await host.settle()


async def test_other_files_start_no_check(host):
    host.write("/run/lock/backup", "")
    await host.settle()
    host.write("/run/other.pid", "1")
    host.write("/var/log/backup.log", "done")
    assert await host.is_reused()


@pytest.mark.parametrize("name", ["/run/crond.pid", "/etc/group"])
async def test_start_of_cron_and_user_database_are_inputs(host, name):
    host.write(name, "1")
    assert not await host.is_reused()


async def test_reply_expires_after_an_hour_at_midnight_and_when_the_clock_is_set_back(host):
    await host.clock.advance(last_check.REUSE_SECONDS - 1)
    assert await host.is_reused()
    for seconds in (1, -600, 11 * 3600 + 590, 20):
        host.clock.step(seconds)
        assert not await host.is_reused()
        assert await host.is_reused()


async def test_other_requests_are_never_reused(host):
    for _ in range(2):
        assert not await host.is_reused(Scan(is_brief=True))
    assert await host.is_reused()
    assert not await host.is_reused(msgspec.structs.replace(PERIODIC, retargeted=("job-1",)))


async def test_reply_with_a_gap_is_never_reused(host):
    os.mkfifo(host.machine.path("/etc/cron.d/pipe"))
    assert "cannot read /etc/cron.d/pipe" in (await host.check()).gaps[0]
    assert not await host.is_reused()


async def test_failed_check_does_not_bring_back_the_older_reply(host, monkeypatch):
    await host.clock.advance(last_check.REUSE_SECONDS)
    with monkeypatch.context() as broken:
        broken.setattr(host_process.sys, "executable", "/bin/false")
        for _ in range(2):
            with pytest.raises(Unreachable):
                await host.check()
    assert not await host.is_reused()


async def test_file_system_that_hangs_holds_one_thread(host, monkeypatch):
    returns, waiting = threading.Event(), []

    def hang(_inputs):
        waiting.append(1)
        return returns.wait()

    monkeypatch.setattr(Inputs, "are_unchanged", hang)
    monkeypatch.setattr(last_check, "STATUS_SECONDS", 0)
    try:
        assert not await host.is_reused()
        assert not await host.is_reused()
    finally:
        returns.set()
    assert len(waiting) == 1


def test_the_subprocess_records_its_inputs_only_on_request(tmp_path):
    command = [sys.executable, "-m", "croncord.features.discovery.host", "n1", "adopt", tmp_path]
    reply = subprocess.check_output(command, input=msgspec.msgpack.encode(PERIODIC))
    assert msgspec.msgpack.decode(reply) == msgspec.to_builtins(Inventory())


def inputs_of(path: bytes, timers=None) -> Inputs:
    return Inputs(paths=path, digest=digest_of([status_of(path)]), timers=timers)


def test_end_of_a_process_is_a_change():
    with subprocess.Popen(["sleep", "600"]) as cron:
        inputs = inputs_of(f"/proc/{cron.pid}/exe".encode())
        assert inputs.are_unchanged()
        cron.kill()
    assert not inputs.are_unchanged()


def test_started_timer_is_a_change_but_its_run_is_not(monkeypatch):
    inputs = inputs_of(b"/", timers=["a.timer"])
    for listed, is_unchanged in {
        "a.timer loaded active waiting A\n": True,
        "a.timer loaded active running A\n": True,
        "a.timer loaded active waiting A\nb.timer loaded active waiting B\n": False,
        "": False,
    }.items():
        monkeypatch.setattr(status, "run_systemctl", lambda *_, text=listed, **__: text)
        assert inputs.are_unchanged() == is_unchanged


@pytest.mark.parametrize(
    ("changed_ns", "is_fresh"),
    [(100_495 * 10**6, True), (100_400 * 10**6, False), (99 * 10**9, True), (98 * 10**9, False)],
)
def test_file_that_could_change_within_its_timestamp_is_fresh(monkeypatch, changed_ns, is_fresh):
    monkeypatch.setattr(time, "time_ns", lambda: 100_500 * 10**6)
    assert recording._is_fresh(Status((), changed_ns)) == is_fresh


RECORD_THIS_HOST = """
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.inputs.recording import Recording
from croncord.features.imports.crontab import CRONS
from croncord.features.imports.crontab.origin import Crontab
from croncord.features.imports.crontab.pam import host
import datetime, pathlib, sys
host.ROOT = pathlib.Path(sys.argv[1])
machine = Machine("n1", root=host.ROOT)
recording = Recording(machine)
machine.zone
host._settings("root", Crontab("", "", True, "", CRONS["debian"], "", True), datetime.date.today())
sys.stdout.buffer.write(recording.inputs().paths)
"""


def test_zone_and_pam_files_are_inputs(tmp_path):
    files = {
        "etc/pam.d/cron": "session required pam_env.so\naccount required pam_unix.so\n",
        "etc/security/pam_env.conf": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    paths = subprocess.check_output([sys.executable, "-c", RECORD_THIS_HOST, tmp_path], text=True)
    expected = {tmp_path / it for it in (*files, "etc/environment", "etc/shadow")}
    assert {*expected, Path("/etc/localtime")} <= set(map(Path, paths.split("\0")))
