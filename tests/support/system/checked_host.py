"""A sample host whose periodic check goes through the real subprocess."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec

from croncord.clock.bounded_process import run_bounded
from croncord.config.settings import Settings
from croncord.features.discovery import host_process
from croncord.features.discovery.host_process import HostProcess
from croncord.features.discovery.inputs import last_check
from croncord.features.discovery.messages import Inventory, Scan
from tests.support.manual_clock import ManualClock
from tests.support.system.sample_host import SampleHost
from tests.support.waiting import HANG_SECONDS

PERIODIC = Scan(retargeted=(), is_brief=True)


class CheckedHost(SampleHost):
    def __init__(self, root: Path, monkeypatch) -> None:
        super().__init__(root)
        self.clock = ManualClock(datetime(2026, 3, 4, 12, tzinfo=UTC))
        self.subprocesses = 0
        settings = Settings(name="n1", data_dir=root, discovery_samples=root)
        self._process = HostProcess(settings, self.clock)
        monkeypatch.setattr(host_process, "run_bounded", self._run)
        monkeypatch.setattr(host_process, "READ_SECONDS", HANG_SECONDS)
        monkeypatch.setattr(last_check, "STATUS_SECONDS", HANG_SECONDS)

    def _run(self, *arguments, **options):
        self.subprocesses += 1
        return run_bounded(*arguments, **options)

    async def check(self, request: Scan = PERIODIC) -> Inventory:
        reply = await self._process.answer(msgspec.msgpack.encode(request), is_change=False)
        return msgspec.msgpack.decode(reply, type=Inventory)

    async def is_reused(self, request: Scan = PERIODIC) -> bool:
        """Check the host, and return whether that needed no subprocess."""
        before = self.subprocesses
        await self.check(request)
        return self.subprocesses == before

    async def settle(self, request: Scan = PERIODIC) -> None:
        """Check until the reply is reused. A check that writes a file changes its own inputs."""
        for _ in range(4):
            if await self.is_reused(request):
                return
        raise AssertionError("each check starts a subprocess")
