"""The `croncord demo` command: starts the nodes, and deletes their data at the end."""

import argparse
import asyncio
import contextlib
import os
import secrets
import shutil
import signal
import socket
import sys
import tempfile
from pathlib import Path
from typing import Any

from yarl import URL

from croncord.cli.parser import Nouns, at_least_one
from croncord.client.connection import Connection
from croncord.client.http import Transport
from croncord.clock import SystemClock, to_milliseconds
from croncord.daemon.demo import hosts
from croncord.errors import CronCordError, NotReady
from croncord.net.addresses import HTTP_PORT
from croncord.node.process.cleanup import end_runs
from croncord.operations.nodes import LIST_NODES, NodesQuery
from croncord.operations.runs import KILL_RUN, LIST_RUNS, RunKill, RunsQuery
from croncord.storage.file_modes import user_name
from croncord.storage.private_file import write_private

NODES_MAX = 7
START_SECONDS = 60.0
STOP_SECONDS = 20.0


def add_parser(nouns: Nouns[Any]) -> None:
    parser = nouns.add_parser(
        "demo",
        help="run a local demo cluster with sample jobs",
        description="Run a demo cluster with sample jobs on this host. Press Ctrl-C to stop it and delete its data.",
        epilog="examples:\n  croncord demo\n  croncord demo --nodes 5",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--nodes", type=at_least_one, default=3, metavar="N", help="number of nodes (default: 3)"
    )
    parser.set_defaults(handler=_demo)


def _demo(args: argparse.Namespace) -> int:
    return asyncio.run(run_demo(min(args.nodes, NODES_MAX)))


async def run_demo(count: int) -> int:
    """Run `count` nodes until SIGTERM or SIGINT, and return the exit status."""
    ended = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, ended.set)
    directory = Path(tempfile.mkdtemp(prefix="croncord-demo-"))
    cluster = _DemoCluster(directory, count)
    try:
        await cluster.create()
        if not ended.is_set():
            await cluster.start(ended)
        if not ended.is_set():
            cluster.announce()
            await cluster.watch(ended)
    finally:
        _say("Stopping the demo cluster and its running jobs.")
        await cluster.stop()
        shutil.rmtree(directory, ignore_errors=True)
    return 0


class _DemoCluster:
    """The demo nodes, each in its own subprocess."""

    def __init__(self, directory: Path, count: int) -> None:
        self._directory = directory
        names = [f"n{number}" for number in range(1, count + 1)]
        self._http = {name: f"127.0.0.1:{_port(HTTP_PORT + i)}" for i, name in enumerate(names)}
        self._raft = {name: f"127.0.0.1:{_port(0)}" for name in names}
        self._urls = {name: f"http://{address}" for name, address in self._http.items()}
        self._token = self._link = ""
        self._processes: dict[str, asyncio.subprocess.Process] = {}

    async def create(self) -> None:
        """Write the nodes' files: their data, the cluster secret and the sample crontabs."""
        from croncord.daemon.demo import data_dirs  # noqa: PLC0415  # too slow for `croncord --help`

        _say("Generating sample jobs and their history …")
        members = [
            data_dirs.Member(name, url, self._raft[name]) for name, url in self._urls.items()
        ]
        now = to_milliseconds(SystemClock().now())
        self._token, self._link = await data_dirs.create(self._directory, members, now)
        write_private(self._directory / "secret", secrets.token_urlsafe(32).encode())
        for index, name in enumerate(self._urls):
            hosts.write_samples(self._directory / f"{name}-host", index, len(members))

    def _arguments(self, name: str) -> list[str]:
        return [
            *("--name", name, "--data-dir", str(self._directory / name)),
            *("--http", self._http[name], "--raft", self._raft[name]),
            *("--secret-file", str(self._directory / "secret")),
            # The sample jobs and crontabs are those of this user, and nothing may outlast the demo.
            *("--job-user", user_name(os.geteuid()), "--trust-editors", "--allow-other-users"),
            *("--notify-command", "discard=/bin/true"),
            *("--discovery-samples", str(self._directory / f"{name}-host")),
            *(f"--peer={peer}={self._raft[peer]},{url}" for peer, url in self._urls.items()),
        ]

    def _client(self) -> Transport:
        urls = tuple(URL(url) for url in self._urls.values())
        return Transport(Connection(urls=urls, token=self._token))

    async def start(self, ended: asyncio.Event) -> None:
        _say(f"Starting {len(self._urls)} nodes in {self._directory} …")
        environment = {k: v for k, v in os.environ.items() if not k.startswith("CRONCORD_")}
        for name in self._urls:
            with (self._directory / f"{name}.log").open("ab") as log:
                self._processes[name] = await asyncio.create_subprocess_exec(
                    *(sys.executable, "-m", "croncord", "serve", *self._arguments(name)),
                    stdout=log,
                    stderr=log,
                    env=environment,
                    # Only this process gets Ctrl-C, so that it can stop the nodes cleanly.
                    start_new_session=True,
                )
        client = self._client()
        try:
            async with asyncio.timeout(START_SECONDS):
                while not ended.is_set() and not await self._is_ready(client):
                    await asyncio.sleep(0.2)
        except TimeoutError:
            raise NotReady(
                f"the demo nodes did not start within {START_SECONDS:g} s",
                hint=f"End of their daemon logs: {self._log_tails()}",
            ) from None

    async def _is_ready(self, client: Transport) -> bool:
        if any(process.returncode is not None for process in self._processes.values()):
            raise NotReady("a demo node exited during startup", hint=self._log_tails())
        try:
            nodes = (await client.call(LIST_NODES, NodesQuery())).value.items
        except CronCordError:
            return False
        return all(node.last_seen and node.state == "up" for node in nodes)

    def _log_tails(self) -> str:
        logs = sorted(self._directory.glob("*.log"))
        return " | ".join(log.read_text(errors="replace").strip()[-300:] for log in logs)

    def announce(self) -> None:
        first = self._urls["n1"]
        _say("")
        _say(f"CronCord is running on {', '.join(self._urls.values())}")
        _say(f"One-time sign-in link:  {first}/login?token={self._link}")
        _say(f"To use the CLI:         export CRONCORD_URL={first} CRONCORD_TOKEN={self._token}")
        _say("")
        _say("The past runs and the users are generated sample data. New runs are real. Try:")
        _say("  - Find out why the workflow daily-sales failed, fix it and rerun the step.")
        _say("  - Rerun the three crm jobs, which failed with the same error.")
        _say("  - Approve the waiting run of refund-order and download its artifact.")
        _say("  - Adopt a sample cron job under Jobs > Discover, or with `croncord discover`.")
        _say("")
        _say("Press Ctrl-C to stop the demo and delete its data.")

    async def watch(self, ended: asyncio.Event) -> None:
        """Wait for the stop signal, and report any node that exits, for example after kill -9."""
        waits = {asyncio.create_task(ended.wait())}
        names = {}
        for name, process in self._processes.items():
            task = asyncio.create_task(process.wait())
            names[task] = name
            waits.add(task)  # type: ignore[arg-type]  # results are not looked at
        while not ended.is_set() and len(waits) > 1:
            done, waits = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                if task in names:
                    _say(
                        f"Node {names[task]} exited. The cluster keeps working while a majority of nodes is up."
                    )
        for task in waits:
            task.cancel()

    async def stop(self) -> None:
        """Kill the running scripts, then stop the nodes."""
        if self._processes:
            # This fails without a quorum; the scripts are still killed below.
            with contextlib.suppress(CronCordError, TimeoutError):
                await self._kill_runs()
        for process in self._processes.values():
            with contextlib.suppress(ProcessLookupError):
                process.terminate()
        for process in self._processes.values():
            try:
                async with asyncio.timeout(STOP_SECONDS):
                    await process.wait()
            except TimeoutError:
                process.kill()
                await process.wait()
        for directory in self._directory.glob("*/runs"):
            await end_runs(directory, grace_seconds=0)

    async def _kill_runs(self) -> None:
        client = self._client()
        async with asyncio.timeout(STOP_SECONDS / 2):
            while runs := (await client.call(LIST_RUNS, RunsQuery(state=("running",)))).value.items:
                for run in runs:
                    await client.call(KILL_RUN, RunKill(run=run.id))
                await asyncio.sleep(0.2)


def _port(wanted: int) -> int:
    """Return the wanted loopback port, or a free one if it is in use."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", wanted))
        except OSError:
            return _port(0)
        port: int = probe.getsockname()[1]
        return port


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()
