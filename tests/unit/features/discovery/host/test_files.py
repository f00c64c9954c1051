"""A crash, an error, another writer or a stall at each system call of a move."""

import errno
import fcntl
import io
import itertools
import os
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta

import pytest

from croncord.features.discovery.host import files
from tests.support.system.sample_host import APP, START, SampleHost

pytestmark = pytest.mark.heavy

LINE = b"* * * * * root /opt/sync\n"
ADDED = b"0 3 * * * root /opt/added\n"
OF_OS = ("open", "mkdir", "fsync", "fchown", "fchmod", "listxattr", "utime", "replace", "unlink")
CALLS = (*((os, it) for it in OF_OS), (io, "open"), (fcntl, "fcntl"), (files, "_exchange"))
actions = pytest.mark.parametrize("action", ["adopt", "release"])


class Killed(BaseException):
    pass


@contextmanager
def before_each_call(hook):
    """Call `hook(number, name)` before each system call, except those of the hook itself."""
    numbers, is_inside = itertools.count(), False

    def wrapped(call, name):
        def run(*arguments, **options):
            nonlocal is_inside
            if not is_inside:
                is_inside = True
                try:
                    hook(next(numbers), name)
                finally:
                    is_inside = False
            return call(*arguments, **options)

        return run

    with pytest.MonkeyPatch.context() as patch:
        for module, name in CALLS:
            patch.setattr(module, name, wrapped(getattr(module, name), name))
        yield


def prepared(root, action):
    host = SampleHost(root)
    host.write(APP, LINE)
    order = host.adopt(APP) if action == "release" else host.adoptions(APP)[0]
    os.utime(host.machine.path(APP), (0, 0))  # a change in the same second takes one more call
    return host, order


def each_call(tmp_path, action):
    """Yield a new host and its order for the number of each call of an undisturbed move."""
    names = []
    host, order = prepared(tmp_path / "count", action)
    with before_each_call(lambda _, name: names.append(name)):
        host.move(order, action)
    assert {"fsync", "_exchange", "unlink"} <= set(names)
    for number in range(len(names)):
        yield number, *prepared(tmp_path / str(number), action)


def is_moved(host, action):
    return (b"# CronCord" in host.read(APP)) == (action == "adopt")


def assert_repeat_finishes(host, order, action):
    was_moved = is_moved(host, action)
    host.wait(120)
    result = host.move(order, action)
    assert (result.outcome, result.at) == ("done", START if was_moved else host.now)
    assert is_moved(host, action)
    assert host.read(APP).count(LINE) == 1
    assert_is_tidy(host)


def assert_is_tidy(host):
    assert [it.name for it in host.machine.path(APP).parent.iterdir()] == ["app"]


@pytest.mark.full
@actions
def test_order_can_be_repeated_after_a_crash_at_any_call(tmp_path, action):
    for point, host, order in each_call(tmp_path, action):

        def kill(number, _, point=point):
            if number >= point:
                raise Killed

        with pytest.raises(Killed), before_each_call(kill):
            host.move(order, action)
        assert bool(host.scan().released) == (action == "release" and is_moved(host, action))
        assert_repeat_finishes(host, order, action)


@pytest.mark.full
@actions
@pytest.mark.parametrize("lasts", [False, True], ids=["once", "from then on"])
def test_result_is_true_after_an_error_at_any_call(tmp_path, action, lasts):
    outcomes = set()
    for point, host, order in each_call(tmp_path, action):

        def fail(number, _, point=point):
            if number == point or (lasts and number > point):
                raise OSError(errno.EIO, "injected")

        with before_each_call(fail):
            outcome = host.move(order, action).outcome
        outcomes.add(outcome)
        assert outcome == "wait" or is_moved(host, action) == (outcome == "done")
        if outcome == "refused" and not lasts:
            assert_is_tidy(host)
        assert_repeat_finishes(host, order, action)
    assert {"refused", "wait"} <= outcomes


def rename(path, _):
    new = path.with_name("tmp.new")
    new.write_bytes(path.read_bytes() + ADDED)
    new.replace(path)


def overwrite(path, _):
    path.write_bytes(path.read_bytes() + ADDED)


def append(path, _):
    with path.open("ab") as file:
        file.write(ADDED)


def append_later(path, after_move):
    file = after_move.enter_context(path.open("ab"))
    after_move.callback(file.write, ADDED)


@pytest.mark.full
@actions
@pytest.mark.parametrize("writer", [rename, overwrite, append, append_later])
def test_writer_at_any_call_loses_no_line(tmp_path, action, writer):
    for point, host, order in each_call(tmp_path, action):
        with ExitStack() as after_move:

            def write(number, _, point=point, host=host, after_move=after_move):
                if number == point:
                    writer(host.machine.path(APP), after_move)

            with before_each_call(write):
                outcome = host.move(order, action).outcome
        assert outcome != "refused"
        assert is_moved(host, action) == (outcome == "done")
        assert_is_tidy(host)
        assert_repeat_finishes(host, order, action)
        assert host.read(APP).count(ADDED) == 1


@actions
def test_line_of_an_overtaken_writer_survives_a_crash_at_any_later_call(tmp_path, action):
    for delay in itertools.count(1):
        host, order = prepared(tmp_path / str(delay), action)
        exchanges = []

        def hook(number, name, host=host, exchanges=exchanges, delay=delay):
            if exchanges and number >= exchanges[0] + delay:
                raise Killed
            if name == "_exchange" and not exchanges:
                exchanges.append(number)
                rename(host.machine.path(APP), None)

        result = None
        with suppress(Killed), before_each_call(hook):
            result = host.move(order, action)
        assert host.move(order, action).outcome == "done"
        assert (is_moved(host, action), host.read(APP).count(ADDED)) == (True, 1)
        assert_is_tidy(host)
        if result:
            break
    assert delay > 5


def test_version_of_each_of_two_crossing_writers_is_kept(tmp_path):
    host, order = prepared(tmp_path, "adopt")
    versions = [LINE + b"# first\n", LINE + b"# second\n"]
    waiting = iter(versions)

    def write(_, name):
        if name == "_exchange":
            host.write(APP, next(waiting))

    with before_each_call(write):
        assert host.move(order).outcome == "wait"
    backups = host.machine.own_directory.glob("etc_*/*")
    assert {host.read(APP), *(it.read_bytes() for it in backups)} >= set(versions)
    assert_is_tidy(host)


@actions
def test_stall_before_the_last_check_changes_nothing(tmp_path, action):
    host, order = prepared(tmp_path, action)
    with before_each_call(lambda _, name: name == "utime" and host.wait(60)):
        assert host.move(order, action).outcome == ("wait" if action == "adopt" else "ready")
    assert not is_moved(host, action)
    assert_is_tidy(host)


@actions
@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize(("seconds", "is_late"), [(35, False), (130, True)])
def test_stalled_rename_postpones_the_handover(
    tmp_path, monkeypatch, action, is_killed, seconds, is_late
):
    host, order = prepared(tmp_path, action)
    stalled = START + timedelta(seconds=seconds)
    monkeypatch.setattr(files, "_changed_at", lambda *_: stalled)

    def kill(*_):
        if is_moved(host, action):
            raise Killed

    if is_killed:
        with pytest.raises(Killed), before_each_call(kill):
            host.move(order, action)
    for _ in range(2):
        assert host.move(order, action).at == (stalled - timedelta(seconds=1) if is_late else START)


@actions
def test_stall_after_the_rename_does_not_postpone_the_handover(tmp_path, action):
    host, order = prepared(tmp_path, action)
    with before_each_call(lambda *_: is_moved(host, action) and host.wait(60)):
        assert host.move(order, action).at == START


@actions
def test_file_system_without_exchange_gets_a_plain_rename(tmp_path, monkeypatch, action):
    host, order = prepared(tmp_path, action)
    monkeypatch.setattr(files, "_RENAME_EXCHANGE", 2**20)  # the kernel answers EINVAL
    assert_repeat_finishes(host, order, action)
