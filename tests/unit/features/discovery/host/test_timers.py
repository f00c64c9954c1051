"""The systemd timers in a host's inventory."""

import os

import pytest

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.systemd import UnitState
from croncord.features.discovery.host.timer_files import TimerFiles
from croncord.features.discovery.host.timers import Timers
from croncord.features.imports.crontab.origin import ImportOrigin, digest_of
from croncord.features.imports.imported_jobs import read_found
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.host import Directories
from croncord.features.imports.systemd.sync import compare, source_of
from tests.support.system.fake_systemd import EVERY_MINUTE, FakeSystemd, shown_time

IMPORT = "`croncord import systemd a.timer"


@pytest.fixture
def host(tmp_path, monkeypatch):
    return FakeSystemd(tmp_path, monkeypatch)


def add_user_timer(host):
    (host.root / "etc/passwd").write_text("ann:x:1000:1000:Ann:/home/ann:/bin/sh\nbo:x:1:1::/no:\n")
    folder = host.root / "home/ann/.config/systemd/user"
    (folder / "timers.target.wants").mkdir(parents=True)
    (folder / "a.timer").write_text("[Timer]\nOnCalendar=daily\n")
    (folder / "a.service").write_text("[Service]\nExecStart=%h/sync --password=hunter22\n")
    for name in ("a.timer", "removed.timer"):
        (folder / "timers.target.wants" / name).symlink_to(f"../{name}")
    return folder


def test_a_scan_lists_timers_with_two_calls_and_changes_nothing(host):
    host.add(service="User=www-data")
    host.add("b@x.timer", file="b@.timer")
    before = host.files()
    found = [(it.file, it.user, it.schedule, it.command) for it in host.scan().entries]
    assert found == [
        ("/etc/systemd/system/a.timer", "www-data", EVERY_MINUTE, "/bin/true"),
        ("/etc/systemd/system/b@x.timer", "root", EVERY_MINUTE, "/bin/true"),
    ]
    assert ([it[0] for it in host.calls], host.files()) == (["show", "show"], before)


def test_an_unreachable_systemd_is_a_gap(host):
    host.failing = {"show"}
    assert "cannot read the systemd timers: systemctl show failed: no" in host.scan().gaps


@pytest.mark.parametrize(
    ("timer", "service", "expected"),
    [
        (EVERY_MINUTE, "PrivateTmp=yes", f"import it with {IMPORT} --without sandboxing`"),
        (f"{EVERY_MINUTE}\nOnBootSec=1min", "", f"OnActiveSec; use {IMPORT}` instead"),
        ("OnUnitActiveSec=1h", "", "only if it has OnCalendar alone"),
        ("OnBootSec=1min", "", "only if it has OnCalendar alone"),
        ("OnBootSec=1min\nOnUnitInactiveSec=1h", "", "only if it has OnCalendar alone"),
        ("OnBootSec=1min\nOnUnitActiveSec=1h", "", "adopt the timer after its first run"),
    ],
)
def test_unsupported_units_name_a_next_step(host, timer, service, expected):
    host.add(timer=timer, service=service)
    assert expected in host.entry().obstacle
    assert not host.scan().drafts


@pytest.mark.parametrize(
    ("timer", "service", "expected"),
    [
        ({}, {"NeedDaemonReload": "yes"}, "run `systemctl daemon-reload` first"),
        ({}, {"LoadState": "not-found"}, "its service a.service does not exist"),
        ({"ActiveState": "failed"}, {}, "enabled but not running"),
        ({"BoundBy": "db.service"}, {}, "stopped independently of db.service"),
        ({"UpheldBy": "db.service"}, {}, "stopped independently of db.service"),
        ({"RequiredBy": "db.service"}, {}, "db.service would start the timer again"),
        ({"WantedBy": "a.service"}, {"WantedBy": "basic.target"}, "a.service would start"),
        ({}, {"DropInPaths": "/etc/systemd/system/b.service.d/x.conf"}, "does not read"),
    ],
)
def test_unsupported_states_name_their_cause(host, timer, service, expected):
    host.add()
    host.properties = {"a.timer": timer, "a.service": service}
    assert expected in host.entry().obstacle


def test_a_timer_needs_its_own_links(host):
    host.add()
    (host.units / "timers.target.wants/a.timer").unlink()
    assert "run `systemctl enable a.timer` first" in host.entry().obstacle
    (host.units / "a.timer").write_text(f"[Timer]\n{EVERY_MINUTE}\n")
    host.reload()
    assert "no [Install] section" in host.entry().obstacle
    vendor = host.root / "usr/lib/systemd/system/timers.target.wants"
    vendor.mkdir(parents=True)
    (vendor / "a.timer").symlink_to("../a.timer")
    host.enable()
    assert "a link outside /etc/systemd/system" in host.entry().obstacle


@pytest.mark.parametrize(
    ("timer", "service", "expected"),
    [
        ({}, {"ActiveState": "activating"}, "a.service is running now"),
        ({"Requires": "a.service sysinit.target"}, {}, "at each boot"),
        ({"RequiredBy": "a.service"}, {"TriggeredBy": "a.timer"}, "starts the timer again"),
    ],
)
def test_the_preview_warns_about_the_service(host, timer, service, expected):
    host.add()
    host.properties = {"a.timer": timer, "a.service": service}
    [warning] = host.scan().drafts[0].warnings
    assert expected in warning


def test_the_preview_warns_about_a_credential_in_the_environment(host):
    host.add(service="Environment=DB_PASSWORD=hunter22")
    assert "credential" in host.scan().drafts[0].warnings[0]


def test_the_preview_of_an_interval_timer_explains_its_release(host):
    host.add(timer="OnBootSec=0\nOnUnitActiveSec=1h")
    host.properties["a.service"] = {"InactiveExitTimestamp": shown_time(host.now)}
    [draft] = host.scan().drafts
    assert (draft.spec.schedule, draft.spec.target.on_boot) == (("@every 1h",), True)
    assert not any("import" in it for it in draft.notes)
    assert "after a release the timer starts over" in draft.warnings[0]


def test_an_import_describes_the_same_job_even_during_a_move(host):
    host.add(timer=f"{EVERY_MINUTE}\nRandomizedDelaySec=9", service="Nice=5")
    entry, [draft] = host.entry(), host.scan().drafts
    host.send(host.order())
    TimerFiles(host.machine, "a.timer").begin_persistence()
    timer = Timer("a.timer", Directories([host.units]), is_stopped=True)
    found = convert(timer, Options(timezone=host.machine.zone, node="n1"))
    [item] = read_found([found], prefix="", paused=False, now=host.now, count=0)
    compare([item], {}, {}, source=source_of(ImportOrigin("n1"), ""), suffix="", paused=False)
    origin = item.spec.origin
    assert origin.imported == draft.spec.origin.imported
    assert (origin.crontab, digest_of(origin.line)) == (f"{entry.place} on n1", entry.line_digest)


def test_user_timers_are_listed_as_unsupported(host):
    host.add()
    add_user_timer(host)
    system, user = host.scan().entries
    file = "/home/ann/.config/systemd/user/a.timer"
    assert (user.file, user.user, user.place) == (file, "ann", "systemd timers of ann")
    assert (user.command, user.is_active) == ("%h/sync --password=***", True)
    assert f"`croncord import systemd {file} --user ann`" in user.obstacle
    assert user.id != system.id
    assert user.command_digest != system.command_digest


def test_a_pipe_among_a_users_drop_ins_does_not_block_the_scan(host):
    folder = add_user_timer(host) / "a.timer.d"
    folder.mkdir()
    os.mkfifo(folder / "pipe.conf")
    assert host.entry().schedule == "OnCalendar=daily"


def test_an_unreadable_home_is_a_gap(host, monkeypatch):
    folder, scandir = add_user_timer(host), os.scandir

    def denied(path):
        if path == folder:
            raise PermissionError(13, "Permission denied")
        return scandir(path)

    monkeypatch.setattr(os, "scandir", denied)
    assert list(Timers(host.machine).unreadable) == ["the user timers of ann"]


def test_a_sample_timer_cannot_be_adopted(host, monkeypatch):
    host.add()
    monkeypatch.undo()
    [found] = Timers(Machine("n1", root=host.root)).found.values()
    assert "sample timer" in found.entry.obstacle


def test_names_that_systemctl_quotes_are_read():
    state = UnitState({"Names": r'"a@x\\x2dy.timer" b.timer'})
    assert state.items("Names") == {r"a@x\x2dy.timer", "b.timer"}
