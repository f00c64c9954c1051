"""The subprocess that answers requests about the host: its limits, its order and its failures."""

# ruff: noqa: ASYNC240

import asyncio
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec
import psutil
import pytest

from croncord.clock.bounded_process import Finished, run_bounded
from croncord.clock.identity import NOBODY, Identity
from croncord.config.settings import Settings
from croncord.errors import Unreachable
from croncord.features.discovery import host_process
from croncord.features.discovery.host_process import HostProcess
from croncord.features.discovery.messages import Inventory, Scan
from croncord.protocol.host_requests import REPLY_BYTES_MAX
from tests.support.waiting import HANG_SECONDS, eventually


@pytest.fixture(autouse=True)
def _no_time_limit(monkeypatch):
    monkeypatch.setattr(host_process, "READ_SECONDS", HANG_SECONDS)


@pytest.fixture
def host(tmp_path):
    return HostProcess(Settings(name="web1", data_dir=tmp_path, discovery_samples=tmp_path))


@pytest.fixture
def run_instead(monkeypatch):
    """Return a function that replaces the subprocess with another command, under the same limits."""

    def use(*command):
        monkeypatch.setattr(
            host_process, "run_bounded", lambda _, **limits: run_bounded(command, **limits)
        )

    return use


class HeldProcesses:
    """Stands in for subprocesses, each of which echoes its request when the test lets it end."""

    def __init__(self):
        self.running = {}

    async def run(self, _command, *, stdin, **_limits):
        self.running[stdin] = may_end = asyncio.Event()
        try:
            await may_end.wait()
        finally:
            del self.running[stdin]
        return Finished(0, stdin, b"")

    async def wait_for_only(self, *requests):
        await eventually(lambda: set(self.running) == set(requests), f"only {requests} to run")


@pytest.fixture
def held(monkeypatch):
    processes = HeldProcesses()
    monkeypatch.setattr(host_process, "run_bounded", processes.run)
    return processes


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize(
    ("settings", "commands", "read_only"),
    [
        ({}, ["echo café"], ""),
        ({"discovery": "read"}, ["echo café"], "discovery = read"),
        ({"run_jobs": False}, ["echo café"], "run no jobs"),
        ({"discovery": "off", "run_jobs": False}, [], "discovery = off"),
    ],
)
async def test_the_real_subprocess_follows_the_nodes_settings(
    tmp_path, settings, commands, read_only
):
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/crontab").write_text("0 3 * * * root echo café\n")
    host = HostProcess(
        Settings(name="web1", data_dir=tmp_path, discovery_samples=tmp_path, **settings)
    )
    reply = await host.answer(msgspec.msgpack.encode(Scan()), is_change=False)
    inventory = msgspec.msgpack.decode(reply, type=Inventory)
    assert [it.command for it in inventory.entries] == commands
    assert read_only in inventory.read_only
    assert bool(inventory.read_only) == bool(read_only)


async def test_the_subprocess_does_not_get_the_daemons_variables(host, run_instead, monkeypatch):
    monkeypatch.setenv("CRONCORD_JOIN_TOKEN", "hunter22")
    run_instead("/usr/bin/env")
    variables = await host.answer(b"", is_change=False)
    assert b"PYTHONPATH=" in variables
    assert b"hunter22" not in variables


async def test_a_failure_is_an_error_and_not_a_partial_reply(host, run_instead, caplog):
    run_instead("/bin/sh", "-c", "echo partial; echo KeyError >&2; exit 3")
    with pytest.raises(Unreachable, match="see that node's daemon log"):
        await host.answer(b"", is_change=False)
    assert "status 3" in caplog.text


@pytest.mark.heavy
async def test_a_crash_is_logged_without_its_data(host, caplog):
    with pytest.raises(Unreachable):
        await host.answer(msgspec.msgpack.encode({"type": "hunter22"}), is_change=False)
    assert "ValidationError" in caplog.text
    assert "hunter22" not in caplog.text


async def test_a_reply_is_limited_in_size(host, run_instead):
    run_instead("head", "-c", str(REPLY_BYTES_MAX), "/dev/zero")
    assert len(await host.answer(b"", is_change=False)) == REPLY_BYTES_MAX
    run_instead("head", "-c", str(REPLY_BYTES_MAX + 1), "/dev/zero")
    with pytest.raises(Unreachable, match="exceeds 2 MiB"):
        await host.answer(b"", is_change=False)


async def test_a_process_that_cannot_start_is_an_error(host, run_instead, tmp_path):
    run_instead(str(tmp_path / "missing"))
    with pytest.raises(Unreachable, match="cannot start a process"):
        await host.answer(b"", is_change=False)


@pytest.mark.parametrize(
    ("limit", "is_change"), [("READ_SECONDS", False), ("CHANGE_SECONDS", True)]
)
async def test_a_process_that_hangs_is_killed(host, run_instead, monkeypatch, limit, is_change):
    before = set(psutil.Process(os.getpid()).children())
    run_instead("sleep", "600")
    with monkeypatch.context() as limits:
        limits.setattr(host_process, limit, 0.05)
        with pytest.raises(Unreachable, match=r"did not finish within 0\.05 s"):
            await host.answer(b"", is_change=is_change)
    await eventually(lambda: set(psutil.Process(os.getpid()).children()) <= before)
    run_instead("cat")
    assert await host.answer(b"next", is_change=is_change) == b"next"


async def test_changes_run_one_at_a_time_in_the_order_of_their_arrival(host, held):
    requests = [b"adopt", b"release", b"adopt again"]
    changes = asyncio.gather(*(host.answer(it, is_change=True) for it in requests))
    for request in requests:
        await held.wait_for_only(request)
        held.running[request].set()
    assert await changes == requests


async def test_at_most_three_reads_run_and_they_do_not_hold_back_a_change(host, held):
    requests = [b"1", b"2", b"3", b"4"]
    reads = asyncio.gather(*(host.answer(it, is_change=False) for it in requests))
    change = asyncio.create_task(host.answer(b"change", is_change=True))
    await held.wait_for_only(b"1", b"2", b"3", b"change")
    held.running[b"2"].set()
    await held.wait_for_only(b"1", b"3", b"4", b"change")
    for may_end in held.running.values():
        may_end.set()
    assert (await reads, await change) == (requests, b"change")


@pytest.mark.full
@pytest.mark.heavy
def test_a_worker_loads_neither_the_scanner_nor_the_importers():
    code = "import sys, croncord.daemon.worker; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    features = ("croncord.features.discovery.", "croncord.features.imports.")
    assert {"difflib", "statistics"}.isdisjoint(modules)
    loaded = {it for it in modules if it.startswith(features)}
    assert {it.removeprefix(features[0]) for it in loaded} == {
        *("host_process", "host"),  # of the latter, only its paths
        *("inputs", "inputs.last_check", "inputs.status"),
    }


@pytest.mark.heavy
@pytest.mark.skipif(os.geteuid() != 0, reason="switches users")
async def test_the_job_user_reads_a_host_that_allows_no_other_users(tmp_path, monkeypatch):
    """It works without access to the installation, if that is below /root."""
    host = HostProcess(Settings(name="web1", data_dir=tmp_path), user=Identity((NOBODY, NOBODY)))
    files = {
        "etc/crontab": "0 3 * * 1 root echo café\n",
        "etc/cron.d/private": "0 4 * * * root echo private\n",
        "etc/systemd/system/a.timer": "[Timer]\nOnCalendar=Mon 05:00 Asia/Tokyo\n",
        "etc/systemd/system/a.service": "[Service]\nExecStart=/bin/echo \\x41\n",
    }
    with tempfile.TemporaryDirectory() as root:
        for name, text in files.items():
            Path(root, name).parent.mkdir(parents=True, exist_ok=True)
            Path(root, name).write_text(text)
        Path(root, "etc/systemd/system/timers.target.wants").mkdir()
        Path(root, "etc/systemd/system/timers.target.wants/a.timer").symlink_to("../a.timer")
        Path(root).chmod(0o755)
        Path(root, "etc/cron.d/private").chmod(0o600)

        def read_samples(command, **options):
            return run_bounded([it or root for it in command], **options)

        monkeypatch.setattr(host_process, "run_bounded", read_samples)
        reply = await host.answer(msgspec.msgpack.encode(Scan(drafts="all")), is_change=False)
    inventory = msgspec.msgpack.decode(reply, type=Inventory)
    assert [(it.kind, len(it.next_runs)) for it in inventory.entries] == [
        ("crontab", 3),
        ("timer", 3),
    ]
    assert inventory.gaps == ("cannot read /etc/cron.d/private: Permission denied",)
    assert "croncord service --run-as root" in inventory.read_only
