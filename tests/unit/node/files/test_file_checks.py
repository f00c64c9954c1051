"""File checks with real processes, and the watcher with a manual clock."""

import asyncio
import os
import tempfile
from collections import Counter
from pathlib import Path

import psutil
import pytest
from msgspec.structs import replace

from croncord.domain.jobs.file_pattern import path_matches
from croncord.errors import NoLeader
from croncord.node.files import processes
from croncord.node.files.watcher import FileWatcher
from croncord.node.process.job_users import JobUsers
from croncord.protocol.file_checks import FileInfo, FileQuery, JobWatch, Listing, RunWatch
from croncord.state.state import ClusterState
from tests.support.builders import NOON
from tests.support.manual_clock import ManualClock
from tests.support.system.processes import descendants
from tests.support.system.unix_users import ANY_USER
from tests.support.waiting import eventually


def watch(path, job="a", **rules):
    run = RunWatch(job, (FileQuery(key=ord(job), path=str(path), **rules),))
    return JobWatch(job_id=job, job_version=1, newest_wait=NOON, runs=(run,))


@pytest.fixture
async def scans():
    it = processes.ScanProcesses(ANY_USER)
    yield it
    await it.stop()


async def seen(scans, wanted):
    (listing,) = await scans.check(wanted)
    return [Path(it.path).name for it in listing.files] or listing.status


def children():
    found = descendants("pid", "cmdline").values()
    return [it["pid"] for it in found if "files.scan" in str(it["cmdline"])]


async def test_patterns_odd_names_and_statuses(scans, tmp_path):
    names = ["-rf $(x)\n.csv", "[a]?.csv", "ab.csv", "é*.csv"]
    for name in (*names, ".partial.csv", os.fsdecode(b"\xff.bin")):
        (tmp_path / name).write_text("12")
    (tmp_path / "sub.csv").mkdir()
    (tmp_path / "sub.csv/link").symlink_to(tmp_path / "ab.csv")
    (tmp_path / "loop").symlink_to("loop")
    os.mkfifo(tmp_path / "pipe")
    expected = {
        "*.csv": names,
        "[a]?*": ["[a]?.csv"],
        "ab*b.csv": "missing",
        ".*": [".partial.csv"],
        "*/l*n*": ["link"],
        "none/*": "missing",
        "pipe": "not_a_file",
        "*.bin": "bad_name",
        "loop": "io_error",
    }
    assert {it: await seen(scans, watch(tmp_path / it, min_bytes=2)) for it in expected} == expected
    assert await seen(scans, watch(tmp_path / "*.csv", min_bytes=3)) == "too_small"
    assert await seen(scans, watch(tmp_path / "*.csv", is_literal=True)) == "missing"


async def test_used_files_are_left_out_even_with_equal_ctimes(scans, tmp_path):
    (tmp_path / "a").touch()
    for name in "bcd":
        (tmp_path / name).hardlink_to(tmp_path / "a")
    ids = {it.name: (it.stat().st_ctime_ns, str(it)) for it in tmp_path.iterdir()}
    wanted = replace(watch(tmp_path / "*", is_new=True), used=(ids["c"],), used_until=ids["a"])
    assert await seen(scans, wanted) == ["b", "d"]
    assert await seen(scans, replace(wanted, used_until=ids["d"])) == "too_old"


async def test_the_check_has_only_the_permissions_of_the_jobs_user(scans):
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "a").touch(0)  # noqa: ASYNC240
        Path(directory).chmod(0)  # noqa: ASYNC240
        wanted = replace(watch(f"{directory}/*"), user="" if os.geteuid() else "nobody")
        assert await seen(scans, wanted) == "denied"
        Path(directory).chmod(0o755)  # noqa: ASYNC240
        assert not (await scans.check(wanted))[0].files[0].is_readable
        assert await seen(scans, replace(wanted, user="no-such-user")) == "user_refused"
        exposed = processes.ScanProcesses(JobUsers(exposure="it is the node's user"))
        assert await seen(exposed, replace(wanted, user="", needs_own_user=True)) == "user_refused"
        await exposed.stop()


async def test_one_process_answers_1000_jobs_while_another_hangs(scans, tmp_path, monkeypatch):
    hang = "import os, threading; os.scandir = lambda _: threading.Event().wait(); "
    monkeypatch.setattr(processes, "_PROGRAM", hang + processes._PROGRAM)
    hanging = asyncio.create_task(seen(scans, watch(tmp_path / "*")))
    others = [seen(scans, watch(tmp_path / str(it))) for it in range(1000)]
    assert await asyncio.gather(*others) == ["missing"] * 1000
    (pid,) = children()
    psutil.Process(pid).kill()
    assert await hanging == "failed"
    assert await seen(scans, watch(tmp_path / "a")) == "missing"


@pytest.mark.heavy
async def test_hanging_directory_or_link_blocks_only_its_jobs(scans, tmp_path, monkeypatch):
    hang = (
        "import os, threading; wait, scandir, stat = threading.Event().wait, os.scandir, os.stat; "
        "os.scandir = lambda it: wait() if it.endswith('/mount/') else scandir(it); "
        "os.stat = lambda it, **_: wait() if str(it).endswith('.link') else stat(it); "
    )
    monkeypatch.setattr(processes, "_PROGRAM", hang + processes._PROGRAM)
    (tmp_path / "a.csv").touch()
    (tmp_path / "a.link").symlink_to("mount/a")
    hanging = [scans.check(watch(tmp_path / it)) for it in ["mount/*", "*.link"] * 20]
    (listing,) = await scans.check(watch(tmp_path / "*.csv"))
    assert [it.path for it in listing.files] == [str(tmp_path / "a.csv")]
    assert not any(it.done() for it in hanging)


async def test_checks_that_start_together_share_one_fresh_listing(scans, tmp_path, monkeypatch):
    record = tmp_path / "listed"
    counting = (
        f"import os; scandir, record = os.scandir, open({str(record)!r}, 'a', buffering=1); "
        "os.scandir = lambda it: print(it, file=record) or scandir(it); "
    )
    monkeypatch.setattr(processes, "_PROGRAM", counting + processes._PROGRAM)
    (tmp_path / "loop").symlink_to("loop")
    watches = [watch(tmp_path / f"{it}{n}-*") for it in ("", "loop/") for n in range(150)]
    expected = ["missing"] * 150 + ["io_error"] * 150
    assert await asyncio.gather(*(seen(scans, it) for it in watches)) == expected
    (tmp_path / "7-a").touch()
    expected[7] = ["7-a"]
    assert await asyncio.gather(*(seen(scans, it) for it in watches)) == expected
    assert Counter(record.read_text().splitlines()) == {f"{tmp_path}/": 2, f"{tmp_path}/loop/": 2}


async def test_cancelled_check_does_not_affect_others(scans, tmp_path):
    scans.check(watch(tmp_path / "a")).cancel()
    assert await seen(scans, watch(tmp_path / "a")) == "missing"


async def test_an_unused_process_exits(scans, tmp_path, monkeypatch):
    monkeypatch.setattr(processes, "LIFETIME_SECONDS", 0)
    for _ in range(2):
        assert await seen(scans, watch(tmp_path / "a")) == "missing"
    await eventually(lambda: not children())


class Host:
    """A watcher's disk and cluster. Checks of the job `h` hang."""

    def __init__(self):
        self.clock, self.state = ManualClock(NOON), ClusterState()
        self.sizes, self.checks, self.reported, self.has_leader = {}, [], [], True
        self.start, self.times = self.clock.monotonic(), []
        self.watcher = FileWatcher(
            name="n1", replica=self, clock=self.clock, offset=int, check=self.check
        )

    async def check(self, wanted):
        self.checks.append(wanted.job_id)
        self.times.append(self.clock.monotonic() - self.start)
        if wanted.job_id == "h":
            await asyncio.Event().wait()
        pattern = wanted.runs[0].queries[0].path
        found = (it for it in self.sizes.items() if path_matches(pattern, it[0]))
        return [Listing(tuple(FileInfo(1, path, size, 1) for path, size in found))]

    async def propose(self, command):
        if not self.has_leader:
            raise NoLeader("no leader")
        self.reported += [path for it in command.findings for _, path in it.files]

    async def status_after(self, seconds, job="a"):
        for step in [0, *[1] * seconds]:
            await self.clock.advance(step)
            for _ in range(10):
                await asyncio.sleep(0)
        statuses = self.watcher.statuses()
        return statuses and statuses.exceptions.get(ord(job), statuses.usual)


@pytest.fixture
async def host():
    it = Host()
    task = asyncio.create_task(it.watcher.run())
    yield it
    task.cancel()
    await asyncio.wait([task])


async def test_a_file_is_reported_only_after_it_has_stopped_growing(host):
    host.watcher.update([watch("/a", steady_seconds=10)])
    assert await host.status_after(0) == "missing"
    for host.sizes["/a"], status in ((1, "settling"), (2, "growing"), (2, "settling")):
        assert (await host.status_after(5), host.reported) == (status, [])
    for host.has_leader, reported in ((False, []), (True, ["/a"])):
        assert (await host.status_after(5), host.reported) == ("ready", reported)


async def test_a_backlog_of_new_files_waits_for_steady_seconds_only_once(host):
    host.sizes = {"/a": 1, "/b": 1}
    watches = [watch("/*", is_new=True, steady_seconds=30)]
    host.watcher.update(watches)
    await host.status_after(30)
    host.watcher.update([])
    assert (await host.status_after(60), len(host.checks)) == (None, 7)
    del host.sizes["/a"]
    host.watcher.update(watches)
    assert (await host.status_after(0), host.reported) == ("ready", ["/a", "/b"])


async def test_a_check_that_hangs_is_shown_is_not_repeated_and_blocks_no_other_job(host):
    host.watcher.update([watch("/mount/a", "h"), watch("/a")])
    assert await host.status_after(9, "h") == "unchecked"
    assert await host.status_after(1, "h") == "hangs"
    assert host.checks == ["h", "a", "a", "a"]


async def test_new_watches_are_checked_at_once_and_then_together(host):
    for count in (1, 2, 3):
        host.watcher.update([watch("/a", it) for it in "abc"[:count]])
        await host.status_after(1)
    await host.status_after(7)
    assert host.times == [0, 1, 2, 5, 5, 5, 10, 10, 10]


async def test_changed_watch_is_checked_at_once_and_a_removed_one_never(host):
    host.watcher.update([watch("/a"), watch("/b", "b")])
    await host.status_after(2)
    host.watcher.update([watch("/c")])
    await host.status_after(3)
    assert (host.checks, host.times) == (["a", "b", "a", "a"], [0, 0, 2, 5])


async def test_checks_of_other_jobs_do_not_prolong_steady_seconds(host):
    host.sizes["/b"] = 1
    host.watcher.update([watch("/a")])
    await host.status_after(2)
    host.watcher.update([watch("/a"), watch("/b", "b", steady_seconds=10)])
    assert await host.status_after(9, "b") == "settling"
    assert (await host.status_after(1, "b"), host.reported) == ("ready", ["/b"])


async def test_heartbeats_reuse_unchanged_statuses(host):
    host.watcher.update([watch("/a")])
    await host.status_after(0)
    first = host.watcher.statuses()
    await host.status_after(10)
    assert host.watcher.statuses() is first
