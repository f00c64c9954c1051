"""Adoption and release of systemd timers."""

import errno
import os
from contextlib import contextmanager, suppress
from itertools import count

import pytest
from msgspec.structs import replace

from croncord.features.discovery.host import systemd
from croncord.features.discovery.host.orders import GONE
from croncord.features.discovery.host.timer_files import TimerFiles
from tests.support.system.fake_systemd import (
    EVERY_MINUTE,
    MINUTE,
    SECOND,
    START,
    FakeSystemd,
    shown_time,
)

pytestmark = pytest.mark.heavy

PERSISTENT = f"{EVERY_MINUTE}\nPersistent=true"
INTERVAL = "OnBootSec=1min\nOnUnitActiveSec=1h\nPersistent=true"
FIRST = START.replace(second=0, microsecond=0) + MINUTE


@pytest.fixture(autouse=True)
def no_disk_flushes(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture
def host(tmp_path, monkeypatch):
    return FakeSystemd(tmp_path, monkeypatch)


def send(host, order, action, **changes):
    [result] = host.send(replace(order, action=action, **changes))
    return result


def done(host, order, action, **changes):
    result = send(host, order, action, **changes)
    assert result.outcome == "done", result
    return result.at


def assert_each_minute_has_one_owner(host, timer, *handovers):
    host.wait(120 - host.now.second + 58)
    minutes = [FIRST + it * MINUTE for it in range((host.now - FIRST) // MINUTE + 1)]
    adopted = list(zip(handovers[::2], handovers[1::2], strict=True))
    assert timer.runs == [it for it in minutes if not any(a < it <= b for a, b in adopted)]


class Killed(BaseException):
    pass


@contextmanager
def interrupted(step, error):
    """Let each change fail from this step on, and collect the calls that failed."""
    steps, failed = count(), []

    def guarded(call):
        def guard(*arguments, **options):
            if arguments[0] != "show" and next(steps) >= step:
                failed.append(call)
                raise error
            return call(*arguments, **options)

        return guard

    with pytest.MonkeyPatch.context() as patch, suppress(Killed):
        names = ["fchmod", "symlink", "replace"]
        if error is Killed:
            names += ["rename", "unlink", "rmdir", "mkdir", "fsync"]
            patch.setattr(systemd, "systemctl", guarded(systemd.systemctl))
        for name in names:
            patch.setattr(os, name, guarded(getattr(os, name)))
        yield failed


@pytest.mark.parametrize("text", [EVERY_MINUTE, PERSISTENT])
@pytest.mark.parametrize("delay", [0, 40])
@pytest.mark.parametrize("seconds", [5, 29, 30, 100])
def test_each_minute_runs_once_over_two_adoptions(host, text, delay, seconds):
    timer = host.add(timer=text, delay=delay)
    order, before, times = host.order(), host.files(), []
    for action in ("adopt", "release", "adopt", "release"):
        host.wait(60 if times else seconds)
        times.append(done(host, order, action, after=times[-1] if times else None))
        assert timer.is_running == host.entry().is_active == (action == "release")
        assert done(host, order, action) == times[-1]
    assert host.files() == before
    assert timer.is_persistent == any(host.stamps.iterdir()) == (text == PERSISTENT)
    assert_each_minute_has_one_owner(host, timer, *times)


@pytest.mark.full
@pytest.mark.parametrize("text", [EVERY_MINUTE, PERSISTENT])
@pytest.mark.parametrize("reboots", [False, True])
@pytest.mark.parametrize("action", ["adopt", "release"])
def test_a_killed_move_is_finished_by_the_same_order(tmp_path, monkeypatch, action, reboots, text):
    for step in count():
        host = FakeSystemd(tmp_path / str(step), monkeypatch)
        timer = host.add(timer=text)
        order, before, times = host.order(), host.files(), []
        for each in ("adopt", "release"):
            host.wait(120)
            if each == action:
                with interrupted(step, Killed) as failed:
                    send(host, order, each)
                host.wait(60)
                if reboots:
                    host.reboot()
                    host.wait(20)
            times.append(done(host, order, each))
            assert host.entry().is_active == timer.is_running == (each == "release")
        assert host.files() == before, step
        assert not host.entry().obstacle
        assert_each_minute_has_one_owner(host, timer, *times)
        if not failed:
            break
    assert step > 10


@pytest.mark.parametrize("text", [EVERY_MINUTE, PERSISTENT])
@pytest.mark.parametrize("reboots", [1, 2])
def test_a_release_reports_when_a_reboot_had_stopped_its_timer(host, monkeypatch, text, reboots):
    def killed(*_):
        raise Killed

    timer = host.add(timer=text)
    order = host.order()
    adopted = done(host, order, "adopt")
    for _ in range(reboots):
        with monkeypatch.context() as patch, suppress(Killed):
            patch.setattr(TimerFiles, "restore_links", killed)
            send(host, order, "release")
        host.wait(60)
        host.reboot()
        host.wait(180)
    result = send(host, order, "release")
    assert (result.outcome, len(result.lapses)) == ("done", reboots)
    assert send(host, order, "release") == result
    missed = [it for since, until in result.lapses for it in (since, until - MINUTE)]
    assert_each_minute_has_one_owner(host, timer, adopted, result.at, *missed)

    done(host, order, "adopt")
    assert send(host, order, "release").lapses == ()


@pytest.mark.parametrize("action", ["adopt", "release"])
def test_a_full_disk_leaves_one_owner(tmp_path, monkeypatch, action):
    for step in count():
        host = FakeSystemd(tmp_path / str(step), monkeypatch)
        timer = host.add()
        order, before, times = host.order(), host.files(), []
        for each in ("adopt", "release"):
            host.wait(60)
            if each == action:
                earlier = host.files()
                with interrupted(step, OSError(errno.ENOSPC, "No space left on device")) as failed:
                    result = send(host, order, each)
                if result.outcome == "refused":
                    assert (host.files(), timer.is_running) == (earlier, each == "adopt")
                host.wait(60)
            times.append(done(host, order, each))
        assert host.files() == before
        assert_each_minute_has_one_owner(host, timer, *times)
        if not failed:
            break
    assert step > 2


@pytest.mark.parametrize("verb", ["daemon-reload", "stop"])
def test_adoption_is_undone_if_systemctl_fails(host, verb):
    timer = host.add()
    order, before = host.order(), host.files()
    host.failing = {verb}
    result = send(host, order, "adopt")
    assert result.outcome == "refused"
    assert result.reason == f"cannot disable a.timer: systemctl {verb} failed: no"
    assert (host.files(), timer.is_persistent) == (before, False)
    assert_each_minute_has_one_owner(host, timer)


def test_adoption_waits_while_a_failed_stop_may_still_happen(host):
    host.add()
    order = host.order()
    host.failing, host.properties["a.timer"] = {"stop"}, {"Job": "17"}
    assert send(host, order, "adopt").outcome == "wait"


@pytest.mark.parametrize("verb", ["daemon-reload", "start"])
def test_release_is_undone_if_systemctl_fails(host, verb):
    timer = host.add()
    order = host.order()
    done(host, order, "adopt")
    adopted, host.failing = host.files(), {verb}
    assert send(host, order, "release").outcome == "refused"
    assert (host.files(), timer.is_running, host.scan().released) == (adopted, False, ())


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("zzz.conf", "[Timer]\nPersistent=false\n", "sets Persistent=false"),
        ("croncord.conf", "# mine\n", "is not CronCord's"),
    ],
)
def test_a_drop_in_that_prevents_adoption_is_kept(host, name, text, reason):
    host.add()
    (host.units / "a.timer.d").mkdir()
    (host.units / "a.timer.d" / name).write_text(text)
    host.reload()
    before = host.files()
    assert reason in send(host, host.order(), "adopt").reason
    assert host.files() == before


def test_release_restores_every_kind_of_link_and_keeps_an_empty_folder(host):
    host.add("b@x.timer", file="b@.timer")
    host.properties["b@x.timer"] = {"Names": "b@x.timer other@x.timer"}
    (host.units / "b@x.timer.d").mkdir()
    for link in ("timers.target.wants/other@x.timer", "basic.target.requires/b@x.timer"):
        (host.units / link).parent.mkdir(exist_ok=True)
        (host.units / link).symlink_to("../b@.timer")
    order, before = host.order("b@x.timer"), host.files()
    done(host, order, "adopt")
    assert not any(it.is_symlink() for it in host.files())
    done(host, order, "release")
    assert host.files() == before


def test_a_batch_shares_two_reloads_and_touches_no_service(host):
    names = [f"t{it}.timer" for it in range(3)]
    for name in names:
        host.add(name)
    orders = [host.order(it, it[:2]) for it in names]
    for action, verb in (("adopt", "stop"), ("release", "start")):
        host.calls.clear()
        results = host.send(*(replace(it, action=action) for it in orders))
        assert {it.outcome for it in results} == {"done"}
        changes = [(verb, "--job-mode=ignore-dependencies", "--", it) for it in names]
        reload = ("daemon-reload",)
        assert [it for it in host.calls if it[0] != "show"] == [reload, *changes, reload]


def test_only_one_job_adopts_a_timer(host):
    host.add()
    first, second = host.order(), host.order(job_id="job2")
    assert [it.outcome for it in host.send(first, second)] == ["done", "wait"]
    assert send(host, second, "adopt").reason == "another job has adopted the entry"


@pytest.mark.parametrize("is_adopted_again", [False, True])
@pytest.mark.parametrize("commands", [["enable", "start"], ["enable"], ["start"]])
def test_a_timer_that_came_back_is_a_conflict_and_can_be_moved(host, commands, is_adopted_again):
    timer = host.add()
    order, before = host.order(), host.files()
    first = done(host, order, "adopt")
    host.wait(120)
    host.reboot()
    assert not host.entry().is_active
    for command in commands:
        getattr(host, command)()
    entry = host.entry()
    assert (entry.is_active, entry.marker, entry.obstacle) == (True, "job1", "")
    if is_adopted_again:
        assert done(host, host.order(), "adopt", after=first) > first
        host.reboot()
        assert not timer.is_running
    was_running = timer.is_running
    assert (done(host, order, "release") is None) == was_running
    assert (host.files(), timer.is_running) == (before, True)


def test_cancel_finishes_only_an_adoption_that_has_begun(host):
    timer = host.add()
    order, before = host.order(), host.files()
    assert send(host, order, "cancel").outcome == "refused"
    assert host.files() == before
    at = done(host, order, "adopt")
    host.enable()
    assert done(host, order, "cancel") == at
    assert not timer.is_running


def test_a_timer_that_changed_after_the_preview_is_left_alone(host):
    host.add()
    order = host.order()
    (host.units / "a.timer").write_text("[Timer]\nOnCalendar=daily\n")
    host.reload()
    before = host.files()
    assert "changed after the preview" in send(host, order, "adopt").reason
    assert host.files() == before


@pytest.mark.parametrize("action", ["prepare_release", "release"])
def test_a_removed_or_masked_timer_stays_with_its_job(host, action):
    host.add()
    order = host.order()
    done(host, order, "adopt")
    host.properties["a.service"] = {"LoadState": "masked"}
    assert "systemctl unmask" in send(host, order, action).reason
    (host.units / "a.timer").unlink()
    host.reload()
    assert host.entry() is None
    assert send(host, order, action).reason == GONE


def test_release_waits_for_the_jobs_last_time_and_preparation_changes_nothing(host):
    timer = host.add()
    order = host.order()
    done(host, order, "adopt")
    adopted = host.files()
    assert send(host, order, "prepare_release").outcome == "ready"
    assert send(host, order, "release", after=host.now + SECOND).outcome == "ready"
    assert (host.files(), timer.is_running) == (adopted, False)


def test_a_read_only_node_repeats_its_result_and_changes_nothing(host):
    host.add()
    order = host.order()
    at = done(host, order, "adopt")
    host.mode = "read"
    host.calls.clear()
    assert done(host, order, "adopt") == at
    assert send(host, order, "release").outcome == "refused"
    assert {it[0] for it in host.calls} == {"show"}


def test_an_unreachable_systemd_refuses_nothing(host):
    host.add()
    order, host.failing = host.order(), {"show"}
    assert {send(host, order, it).outcome for it in ("adopt", "cancel", "release")} == {"wait"}


def test_an_interval_continues_from_the_last_start_and_starts_over_without_a_stamp(host):
    timer = host.add(timer=INTERVAL)
    host.wait(600)
    host.properties["a.service"] = {"InactiveExitTimestamp": shown_time(FIRST)}
    order = host.order()
    assert done(host, order, "adopt") == FIRST
    done(host, order, "release")
    assert (timer.is_running, timer.triggered_at) == (True, None)
