"""`croncord demo`: a temporary local cluster with sample jobs."""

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
from croncord.daemon import demo_data, demo_hosts
from croncord.daemon.bootstrap import admin_token
from croncord.errors import CronCordError, NotReady
from croncord.net.addresses import HTTP_PORT
from croncord.node.process.cleanup import end_runs
from croncord.operations import Input, ReadInput, jobs
from croncord.operations.auth import CREATE_SIGNIN_LINK
from croncord.operations.cluster import GET_CLUSTER
from croncord.operations.nodes import LIST_NODES, NodesQuery
from croncord.operations.runs import LIST_RUNS, RunsQuery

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
        await cluster.start(ended)
        if not ended.is_set():
            await cluster.fill(ended)
        if not ended.is_set():
            await cluster.announce()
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
        self._token = secrets.token_urlsafe(24)
        http = [_port(HTTP_PORT + index) for index in range(count)]
        raft = [_port(0) for _ in range(count)]
        self._urls = [f"http://127.0.0.1:{port}" for port in http]
        samples = [directory / f"n{index + 1}-host" for index in range(count)]
        for index, root in enumerate(samples):
            demo_hosts.write_samples(root, index, count)
        self._arguments = [
            [
                "--name",
                f"n{index + 1}",
                "--data-dir",
                str(directory / f"n{index + 1}"),
                "--http",
                f"127.0.0.1:{http[index]}",
                "--raft",
                f"127.0.0.1:{raft[index]}",
                "--discovery-samples",
                str(samples[index]),
            ]
            for index in range(count)
        ]
        self._common: list[str] = []
        for name, content in (("secret", secrets.token_urlsafe(32)), ("token", self._token)):
            path = directory / name
            path.touch(mode=0o600)
            path.write_text(content, encoding="ascii")
        if count > 1:
            self._common += ["--secret-file", str(directory / "secret")]
            for index in range(count):
                self._common += [
                    "--peer",
                    f"n{index + 1}=127.0.0.1:{raft[index]},{self._urls[index]}",
                ]
        self._common += ["--bootstrap-token-file", str(directory / "token")]
        self._processes: list[asyncio.subprocess.Process] = []

    def _client(self) -> Transport:
        urls = tuple(URL(url) for url in self._urls)
        return Transport(Connection(urls=urls, token=self._token))

    async def start(self, ended: asyncio.Event) -> None:
        _say(f"Starting {len(self._arguments)} nodes in {self._directory} …")
        environment = {k: v for k, v in os.environ.items() if not k.startswith("CRONCORD_")}
        for arguments in self._arguments:
            with (self._directory / f"{arguments[1]}.log").open("ab") as log:
                self._processes.append(
                    await asyncio.create_subprocess_exec(
                        *(sys.executable, "-m", "croncord", "serve", *arguments, *self._common),
                        stdout=log,
                        stderr=log,
                        env=environment,
                        # Only this process gets Ctrl-C, so that it can stop the nodes cleanly.
                        start_new_session=True,
                    )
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
        dead = [process for process in self._processes if process.returncode is not None]
        if dead:
            raise NotReady("a demo node exited during startup", hint=self._log_tails())
        try:
            nodes = (await client.call(LIST_NODES, NodesQuery())).value.items
            level = (await client.call(GET_CLUSTER, ReadInput())).value.level
        except CronCordError:
            return False
        return len(nodes) == len(self._processes) and level.agreed == level.newest

    def _log_tails(self) -> str:
        logs = sorted(self._directory.glob("*.log"))
        return " | ".join(log.read_text(errors="replace").strip()[-300:] for log in logs)

    async def fill(self, ended: asyncio.Event) -> None:
        """Create the sample jobs and their history, unless the stop signal comes first."""
        _say("Creating sample jobs and running their last week …")
        local_token = admin_token(self._directory / "n1")
        local = Connection(urls=(URL(self._urls[0]),), token=local_token)
        client = self._client()
        requester = Transport(local)
        filling = asyncio.create_task(demo_data.fill(client, requester, self._directory))
        stopping = asyncio.create_task(ended.wait())
        await asyncio.wait((filling, stopping), return_when=asyncio.FIRST_COMPLETED)
        stopping.cancel()
        filling.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await filling

    async def announce(self) -> None:
        client = self._client()
        link = await client.call(CREATE_SIGNIN_LINK, Input())
        _say("")
        _say(f"CronCord is running on {', '.join(self._urls)}")
        _say(f"One-time sign-in link:  {link.value.url}")
        _say(
            f"To use the CLI:         export CRONCORD_URL={self._urls[0]} CRONCORD_TOKEN={self._token}"
        )
        _say("")
        _say("The jobs use sample data, and their history comes from backfills that just ran. Try:")
        _say("  - Find out why the workflow daily-sales failed, fix it and retry the step.")
        _say("  - Rerun the three crm jobs, which failed with the same error.")
        _say("  - Approve the waiting run of refund-order and download its artifact.")
        _say("  - Adopt a sample cron job under Jobs > Discover, or with `croncord discover`.")
        _say("")
        _say("Press Ctrl-C to stop the demo and delete its data.")

    async def watch(self, ended: asyncio.Event) -> None:
        """Wait for the stop signal, and report any node that exits, for example after kill -9."""
        waits = {asyncio.create_task(ended.wait())}
        names = {}
        for arguments, process in zip(self._arguments, self._processes, strict=True):
            task = asyncio.create_task(process.wait())
            names[task] = arguments[1]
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
        with contextlib.suppress(CronCordError, TimeoutError):
            # This fails without a quorum; the scripts are still killed below.
            client = self._client()
            async with asyncio.timeout(STOP_SECONDS / 2):
                for name in reversed(demo_data.sample_jobs(self._directory)):
                    await client.call(jobs.DELETE_JOB, jobs.JobDeletion(job=name, kill=True))
                while (await client.call(LIST_RUNS, RunsQuery(state=("running",)))).value.items:
                    await asyncio.sleep(0.2)
        for process in self._processes:
            with contextlib.suppress(ProcessLookupError):
                process.terminate()
        for process in self._processes:
            try:
                async with asyncio.timeout(STOP_SECONDS):
                    await process.wait()
            except TimeoutError:
                process.kill()
                await process.wait()
        for directory in self._directory.glob("*/runs"):
            await end_runs(directory, grace_seconds=0)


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
