"""Scans and moves beside Debian's real cron, each in private mount and process namespaces."""

import os
import pwd
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from croncord.features.discovery.host.cron_daemon import CronDaemon
from tests.support.system.sample_host import APP, SPOOL, SampleHost
from tests.support.system.system_cron import can_run, finish_commands
from tests.support.waiting import HANG_SECONDS, wait_until
from tests.unit.features.discovery.host.test_cron_syntax import SYSTEM_LINES, syntax

pytestmark = pytest.mark.heavy

MOUNTS = f"""
set -e
for it in /etc/cron.d /var/spool/cron /var/backups /run; do mount -t tmpfs -o size=4m,mode=755 none $it; done
mkdir -m 1730 {SPOOL} && chgrp crontab {SPOOL}
mkdir -m 777 /run/ran
touch /run/empty && mount --bind /run/empty /etc/crontab
exec "$@"
"""
LINE = "* * * * * root true\n"
OWN, OTHER = "daemon", "bin"
"""Users that every Debian host has."""


def on_private_host(check):
    """Return a test that runs `check(host)` where all crontab directories are empty."""
    code = f"import {__name__} as it; it.{check.__name__}.check(it.private_host())"
    namespaces = ["unshare", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]

    @pytest.mark.skipif(not can_run(), reason="needs root and the package cron")
    def test(pytestconfig):
        command = [*namespaces, "sh", "-c", MOUNTS, "sh", sys.executable, "-c", code]
        subprocess.run(command, cwd=pytestconfig.rootpath, check=True, timeout=2 * HANG_SECONDS)

    test.check = check
    return test


def private_host():
    assert os.getpid() == 1, "only in the namespaces of `on_private_host`"
    return SampleHost(Path("/"))


def start_cron(*options):
    daemon = subprocess.Popen(["cron", "-f", *options])
    wait_until(Path("/run/crond.reboot").exists, "cron to load its files")
    return daemon


def install(host, user, content):
    path = host.write(f"{SPOOL}/{user}", content)
    path.chmod(0o600)
    with suppress(KeyError):
        os.chown(path, pwd.getpwnam(user).pw_uid, -1)
    return path


def assert_active_files_are_those_that_run(host, *options):
    daemon = start_cron(*options)
    active = {
        it.command.split()[1]
        for it in host.scan(is_brief=True).entries
        if it.is_active and it.schedule == "@reboot"
    }
    wait_until(lambda: all(Path(it).exists() for it in active), f"all of {active}")
    finish_commands(daemon)
    ran = {str(it) for it in Path("/run/ran").iterdir()}
    assert ran == active, ran ^ active
    return {Path(it).name for it in ran}


def probe(name, user="root"):
    return f"@reboot {user} touch /run/ran/{name}\n".encode()


@pytest.mark.full
@on_private_host
def test_active_entries_are_those_that_cron_runs(host):
    def system(name, content=b""):
        return host.write(f"/etc/cron.d/{name}", probe(name) + content)

    for number, (line, _) in enumerate(SYSTEM_LINES):
        system(f"line{number}", line + b"\n")
    system("cut-entry", b"@daily root a")
    system("cut-comment", b"# a")
    system("longest", b"\n" * 10_001 + b"A=b\n")
    system("too-long", b"\n" * 10_002 + b"A=b\n")
    system("with.dot")
    system("executable").chmod(0o755)
    system("writable").chmod(0o664)
    os.chown(system("foreign"), 1, -1)
    os.link(system("hard-link"), "/etc/cron.d/.second")
    for name, owner in (("link", 0), ("foreign-link", 1)):
        Path(f"/etc/cron.d/{name}").symlink_to(host.write(f"/run/{name}", probe(name)))
        os.lchown(f"/etc/cron.d/{name}", owner, -1)
    users = ("root", "daemon", "bin", "sys", "games", "man", "no-such-user")
    paths = {it: install(host, it, probe(it, "")) for it in users}
    paths["bin"].chmod(0o644)
    os.chown(paths["sys"], 1, -1)
    paths["games"].symlink_to(paths["games"].rename(f"{SPOOL}/.target"))
    paths["man"].rename("/var/spool/cron/man")

    assert assert_active_files_are_those_that_run(host) == {
        *(f"line{number}" for number, (_, (runs, _)) in enumerate(SYSTEM_LINES) if runs),
        *("cut-comment", "longest", "executable", "link", "root", "daemon"),
    }


@pytest.mark.full
@on_private_host
def test_option_for_lsb_names_changes_which_files_run(host):
    for name in ("plain", "Upper", "example.com-job", "a.dpkg-old"):
        host.write(f"/etc/cron.d/{name}", probe(name))
    assert assert_active_files_are_those_that_run(host, "-l") == {"plain", "example.com-job"}


@pytest.mark.full
@on_private_host
def test_cron_runs_only_the_lines_without_a_marker(host):
    host.write(APP, probe("adopted") + probe("released") + probe("other"))
    install(host, OWN, probe("adopted-too", "") + probe("own", ""))
    assert {it.obstacle for it in host.entries(APP)} == {"cron is not running on this host"}
    with subprocess.Popen(["cron", "-f"]) as daemon:
        wait_until(lambda: len(list(Path("/run/ran").iterdir())) == 5, "the first runs")
        host.adopt(APP)
        host.adopt(f"{SPOOL}/{OWN}")
        assert host.move(host.adopt(APP), "release").outcome == "done"
        finish_commands(daemon)
    for path in (*Path("/run/ran").iterdir(), Path("/run/crond.reboot")):
        path.unlink()
    assert assert_active_files_are_those_that_run(host) == {"released", "other", "own"}


@contextmanager
def editing(*command, user="root"):
    """Keep an editor open, which then saves the crontab with one more line."""
    editor = Path("/run/editor")
    editor.write_text(
        '#!/bin/sh\necho open; read _; echo "# saved" >> "$1"; touch -d tomorrow "$1"\n'
    )
    editor.chmod(0o755)
    environment = {"PATH": "/usr/bin:/bin", "VISUAL": str(editor)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, user=user, env=environment, cwd="/", **pipes) as process:
        assert process.stdout.readline() == b"open\n"
        yield
    assert process.returncode == 0


@pytest.mark.full
@on_private_host
def test_open_editor_delays_only_its_own_crontab_and_keeps_markers(host):
    start_cron()
    name = f"{SPOOL}/{OWN}"
    for user in (OWN, OTHER):
        install(host, user, "@daily first\n@daily second\n@daily third\n")
    [first, second, _] = host.adoptions(name)
    assert host.move(first).outcome == "done"
    listed = subprocess.run(["crontab", "-u", OWN, "-l"], capture_output=True, check=True)
    assert listed.stdout == host.read(name)

    for user, options in (("root", ["-u", OWN, "-e"]), ("root", [f"-eu{OWN}"]), (OWN, ["-e"])):
        with editing("crontab", *options, user=user):
            assert "`crontab -e` is open" in host.move(second).reason
            assert host.move(first, "release").outcome == "ready"
            assert host.move(host.adopt(f"{SPOOL}/{OTHER}"), "release").outcome == "done"
    assert host.read(name).count(b"# saved") == 3

    Path("/run/crontab").symlink_to("/bin/sh")
    with editing("/run/crontab", "-c", "echo open; read _; :", "-e", "-u", OWN, user=OTHER):
        assert host.move(first, "release").outcome == "done"
    assert b"\n@daily first\n" in host.read(name)


@contextmanager
def full(folder):
    filler = Path(folder, ".filler")
    with pytest.raises(OSError, match="No space left"):
        filler.write_bytes(bytes(5 * 2**20))
    yield
    filler.unlink()


@contextmanager
def between(first, last):
    subprocess.run(first, check=True)
    yield
    subprocess.run(last, check=True)


@pytest.mark.full
@on_private_host
def test_move_is_refused_if_the_file_or_its_backup_cannot_be_written(host):
    start_cron()
    host.write(APP, LINE)
    [order] = host.adoptions(APP)
    remount = ["mount", "--bind", "/etc/cron.d", "-o"]
    for action in ("adopt", "release"):
        before = host.read(APP)
        for fault, cause in (
            (full("/var/backups"), "No space left"),
            (full("/etc/cron.d"), "No space left"),
            (between([*remount, "remount,ro"], [*remount, "remount,rw"]), "Read-only"),
            (between(["chattr", "+i", APP], ["chattr", "-i", APP]), "not permitted"),
        ):
            with fault:
                result = host.move(order, action)
            assert (result.outcome, cause in result.reason) == ("refused", True), result
            assert (host.read(APP), list(Path("/etc/cron.d").iterdir())) == (before, [Path(APP)])
            assert not [*Path("/var/backups").rglob(".*"), *host.scan(is_brief=True).released]
        assert host.move(order, action).outcome == "done"


@pytest.mark.full
@on_private_host
def test_node_without_root_names_what_it_cannot_read(host):
    start_cron()
    host.write(APP, LINE * 2)
    host.write("/etc/cron.d/private", LINE).chmod(0o600)
    install(host, OWN, "@daily a\n")
    adopted, new, hidden = host.adopt(APP), *host.adoptions(APP), host.adopt(f"{SPOOL}/{OWN}")
    host.scan()  # the source tree may be private, so everything must be imported by now
    os.setuid(pwd.getpwnam(OTHER).pw_uid)

    inventory = host.scan()
    assert [it.is_active for it in inventory.entries if it.file == APP] == [False, True]
    for name in (SPOOL, "/etc/cron.d/private"):
        assert f"cannot read {name}: Permission denied" in inventory.gaps
    assert "croncord service --run-as root" in inventory.read_only
    results = (*host.move_all([adopted, new, hidden]), host.move(adopted, "release"))
    assert [it.outcome for it in results] == ["done", "refused", "wait", "refused"]


def test_adoption_is_refused_if_cronie_could_not_read_the_comments(tmp_path, monkeypatch):
    monkeypatch.setattr(CronDaemon, "syntax", lambda *_: syntax(is_debian=False))
    host = SampleHost(tmp_path)
    host.write(APP, content := "#\n" * 16_320 + LINE * 2)
    assert "32 KiB of consecutive comments" in host.move_all(host.adoptions(APP))[0].reason
    assert host.read(APP).decode() == content
    host.adopt(APP)
