"""The systemd timers in a host's inventory."""

import os

import msgspec
import pytest

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import script_sha256
from croncord.features.discovery.adopted_jobs import trusted_spec
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.timer_files import TimerFiles
from croncord.features.discovery.host.timers import Timers
from croncord.features.imports.crontab.origin import ImportOrigin
from croncord.features.imports.imported_jobs import read_found
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.host import Directories
from croncord.features.imports.systemd.sync import compare, source_of
from croncord.protocol.systemd_units import NOTHING_TO_DO, UnitState
from tests.support.system.fake_systemd import EVERY_MINUTE, MINUTE, START, FakeSystemd, shown_time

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
        (f"{EVERY_MINUTE}\nUnit=b.target", "", "must be a service"),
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
        ({"DropInPaths": "/etc/systemd/system/b.timer.d/x.conf"}, {}, "does not read"),
        ({}, {"RefuseManualStart": "yes"}, "set RefuseManualStart=no"),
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
        ({}, {"Restart": "always"}, "a run only starts it"),
        ({}, {"Restart": "on-failure"}, "a run fails after 5 failed restarts or 60 minutes"),
        ({}, {"Type": "forking"}, "may be a daemon"),
    ],
)
def test_the_preview_warns_about_the_service(host, timer, service, expected):
    host.add()
    host.properties = {"a.timer": timer, "a.service": service}
    [warning] = host.scan().drafts[0].warnings
    assert expected in warning


def test_the_job_copies_nothing_from_the_service(host):
    host.add(service="User=backup\nPrivateTmp=yes\nEnvironment=DB_PASSWORD=hunter22")
    [draft] = host.scan().drafts
    assert draft.spec.script.endswith('"$CRONCORD_RUN_SERVICE" a.service\n')
    assert (draft.spec.user, draft.spec.exit_codes.nothing) == ("root", (NOTHING_TO_DO,))
    assert (draft.spec.environment, draft.warnings, draft.differences) == ({}, (), ())


@pytest.mark.parametrize(
    ("timer", "service", "expected"),
    [
        ("", "", ("run_once", True)),
        ("Persistent=true", "", ("run_once", False)),
        ("", "ExecStart=-/bin/systemctl reboot", ("skip", False)),
    ],
)
def test_missed_times_are_caught_up_as_the_timer_would_have_run(host, timer, service, expected):
    host.add(timer=f"{EVERY_MINUTE}\n{timer}", service=service)
    misfire = host.scan().drafts[0].spec.misfire
    assert (misfire.policy, misfire.if_host_was_up) == expected


@pytest.mark.parametrize(
    ("settings", "is_lost"),
    [
        ("WakeSystem=true", True),
        ("OnClockChange=true", True),
        ("[Unit]\nConditionPathExists=/etc/primary", True),
        ("[Unit]\nPartOf=db.service", True),
        ("WakeSystem=no\nAccuracySec=1h\nUnit=a.service", False),
        ("[Unit]\nConditionVirtualization=!container\nAfter=b.timer\nRequires=a.service", False),
    ],
)
def test_a_lost_setting_of_the_timer_needs_a_confirmation(host, settings, is_lost):
    host.add(timer=f"{EVERY_MINUTE}\n{settings}")
    expected = [f"the job ignores the timer's {settings.split()[-1]}"] if is_lost else []
    assert [it.text for it in host.scan().drafts[0].differences] == expected


@pytest.mark.parametrize(("delay", "expected"), [("0", ["order"]), ("1h", [])])
def test_ordered_services_that_are_due_together_need_a_confirmation(host, delay, expected):
    for name in ("a.timer", "b.timer"):
        host.add(name)
        calendar = "{ OnCalendar=*-*-* 00:00:00 ; next_elapse=(null) }"
        host.properties[name] = {"TimersCalendar": calendar, "RandomizedDelayUSec": delay}
    host.properties["a.service"] = {"After": "b.service"}
    assert [it.kind for it in host.scan().drafts[0].differences] == expected


@pytest.mark.parametrize(("start", "expected"), [("", ["cron-fallback"]), ("# ", [])])
def test_a_cron_script_that_defers_to_the_timer_needs_a_confirmation(host, start, expected):
    host.add()
    (host.root / "etc/cron.daily").mkdir()
    (host.root / "etc/cron.daily/a").write_text(f"{start}systemctl is-active a.timer && exit\n")
    assert [it.kind for it in host.scan().drafts[0].differences] == expected


RAN = {"InactiveExitTimestamp": shown_time(START), "Result": "success"}
LATER = shown_time(START + MINUTE)
TRIGGERED = {"LastTriggerUSec": LATER, "LastTriggerUSecMonotonic": "1h"}


@pytest.mark.parametrize(
    ("timer", "service", "result", "is_idle"),
    [
        ({}, {"Result": "success", "ConditionResult": "no"}, "", False),
        ({"LastTriggerUSec": LATER}, {"Result": "success"}, "", False),
        ({}, RAN, "succeeded", False),
        ({}, RAN | {"Result": "timeout"}, "failed", False),
        (TRIGGERED, RAN, "failed", False),
        (TRIGGERED, RAN | {"InactiveEnterTimestamp": LATER}, "succeeded", False),
        ({}, RAN | {"ActiveState": "activating"}, "running", False),
        ({}, RAN | {"ActiveState": "active", "SubState": "exited"}, "succeeded", True),
        (TRIGGERED, {"ConditionResult": "no", "ConditionTimestamp": LATER}, "nothing", True),
    ],
)
def test_the_last_result_is_what_systemd_knows(host, timer, service, result, is_idle):
    host.add()
    host.properties = {"a.timer": timer, "a.service": service}
    entry = host.entry()
    assert (entry.last_result, bool(entry.idle)) == (result, is_idle)


def test_the_preview_of_an_interval_timer_explains_its_release(host):
    host.add(timer="OnBootSec=0\nOnUnitActiveSec=1h")
    host.properties["a.service"] = {"InactiveExitTimestamp": shown_time(host.now)}
    [draft] = host.scan().drafts
    assert (draft.spec.schedule, draft.spec.target.on_boot) == (("@every 1h",), True)
    assert not any("from the import" in it for it in draft.notes)
    assert "after a release the timer starts over" in draft.warnings[0]


def test_an_import_leaves_the_adopted_job_unchanged_even_during_a_move(host):
    host.properties["a.service"] = {"Wants": "a.timer"}
    host.add(timer=f"{EVERY_MINUTE}\nRandomizedDelaySec=9", service="Nice=5")
    entry, [draft] = host.entry(), host.scan().drafts
    host.send(host.order())
    TimerFiles(host.machine, "a.timer").begin_persistence()
    timer = Timer("a.timer", Directories([host.units]), is_stopped=True)
    found = convert(timer, Options(timezone=host.machine.zone, node="n1"))
    [item] = read_found([found], prefix="", paused=False, now=host.now, count=0)
    assert "croncord.conf" not in item.spec.script
    assert item.spec.misfire.policy == "skip"
    adopted = trusted_spec(draft, entry, "n1")
    job = msgspec.json.decode(msgspec.json.encode(adopted))
    job |= {"script_sha256": script_sha256(job.pop("script")), "version": 1}
    source = source_of(ImportOrigin("n1"), "")
    compare([item], {}, {"a.timer": job}, source=source, suffix="", paused=False)
    origin = item.spec.origin
    assert item.kept == ["script"]
    assert (item.change, origin.imported) == ("unchanged", adopted.origin.imported)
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
