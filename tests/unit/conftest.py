import asyncio
import threading
import time
from datetime import timedelta

import pytest
from aiohttp import web

from croncord.__main__ import main
from croncord.clock import SystemClock, to_milliseconds
from croncord.features.web import ENDPOINTS
from croncord.web.app import create_app
from tests.support.backend.services import ADMIN_TOKEN, Backend, fast_directory
from tests.support.builders import NOON
from tests.support.waiting import HANG_SECONDS
from tests.support.web.api_client import api_client
from tests.support.web.page_client import open_pages


@pytest.fixture
def fixed_date(monkeypatch):
    """Every `SystemClock` of this process starts at `NOON`, 24 November 2026, and keeps running.

    Apply it with `pytest.mark.usefixtures`, so that it precedes the fixtures that read the clock.
    It does not change `datetime.now`, from which the CLI counts relative times.
    """
    started = time.monotonic()

    def now(_clock):
        return to_milliseconds(NOON + timedelta(seconds=time.monotonic() - started))

    monkeypatch.setattr(SystemClock, "now", now)


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path)
        yield backend
        await backend.close()


@pytest.fixture
async def api(backend):
    async with api_client(backend) as api:
        yield api


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        yield page_client


class ThreadedNode:
    """A real node's API in a thread of its own, and ways to move its runs on."""

    def __init__(self, path):
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self.backend = self.do(Backend.open(path))
        self.port = 0
        self.start_server()

    def do(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(HANG_SECONDS)

    def start(self, coroutine):
        """Let something happen beside the command that runs now."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def start_server(self):
        self.do(self.start_server_async())

    async def start_server_async(self):
        # A test that stops the server must not wait for clients that follow logs.
        self._runner = web.AppRunner(
            create_app(self.backend.services, ENDPOINTS), shutdown_timeout=0.1
        )
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", self.port).start()
        self.port = self._runner.addresses[0][1]

    async def stop_server_async(self):
        await self._runner.cleanup()

    def close(self):
        self.do(self.stop_server_async())
        self.do(self.backend.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    @property
    def url(self):
        return f"http://127.0.0.1:{self.port}"

    @property
    def state(self):
        return self.backend.replica.state

    def job(self, name):
        return self.state.job_named(name).spec


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A node that the command line finds, with its admin token, without being told."""
    node = ThreadedNode(tmp_path / "node")
    data_dir = tmp_path / "data"
    data_dir.mkdir()
    (data_dir / "admin.token").write_text(ADMIN_TOKEN + "\n")
    monkeypatch.setenv("CRONCORD_DATA_DIR", str(data_dir))
    monkeypatch.setenv("CRONCORD_URL", node.url)
    for name in ("CRONCORD_TOKEN", "CRONCORD_TOKEN_FILE"):
        monkeypatch.delenv(name, raising=False)
    yield node
    node.close()


@pytest.fixture
def croncord(node, capfdbinary):
    """Run a command; returns its exit status, what it printed, and what it said beside."""

    def run(*arguments):
        capfdbinary.readouterr()
        try:
            status = main(list(arguments))
        except SystemExit as end:
            status = end.code
        out, err = capfdbinary.readouterr()
        return status, out.decode(errors="backslashreplace"), err.decode()

    return run
