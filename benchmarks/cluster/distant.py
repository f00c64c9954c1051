"""A job that runs every second on three distant nodes: how many runs are skipped, and how late they start.

    python benchmarks/cluster/distant.py [--delay-ms 100] [--loss-percent 1] [--seconds 60]

All traffic between the nodes passes a relay that delays it in each direction. A lost segment arrives after
TCP's retransmission timeout, and holds up the data behind it.
"""

import argparse
import asyncio
import contextlib
import random
import statistics
import tempfile
import threading
import time
from collections import Counter
from datetime import datetime
from functools import partial
from pathlib import Path

from stage import Fleet, free_ports

LOOPBACK = "127.0.0.1"
MIN_RETRANSMISSION_SECONDS = 0.2
WARM_UP_SECONDS = 5


class SlowNetwork:
    """Relays that run in a thread of their own."""

    def __init__(self, delay_seconds: float, loss: float) -> None:
        self._delay_seconds, self._loss = delay_seconds, loss
        self._random = random.Random(1)
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def relay(self, port: int, to_port: int) -> None:
        """Forward the connections to one port to another."""
        listening = asyncio.start_server(partial(self._connect, to_port), LOOPBACK, port)
        asyncio.run_coroutine_threadsafe(listening, self._loop).result()

    async def _connect(
        self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await asyncio.sleep(2 * self._delay_seconds)  # the handshake
            source, sink = await asyncio.open_connection(LOOPBACK, port)
            await asyncio.gather(self._forward(reader, sink), self._forward(source, writer))

    async def _forward(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        arrives_at = 0.0
        with contextlib.suppress(OSError):
            while data := await source.read(65536):
                seconds = self._delay_seconds
                if self._random.random() < self._loss:
                    seconds += MIN_RETRANSMISSION_SECONDS + 2 * self._delay_seconds
                arrives_at = max(arrives_at + 1e-6, self._loop.time() + seconds)
                self._loop.call_at(arrives_at, sink.write, data)
        self._loop.call_at(max(arrives_at + 1e-6, self._loop.time()), sink.close)


def measure(directory: Path, network: SlowNetwork, seconds: int) -> list[dict[str, str]]:
    """Return the records of that many consecutive scheduled runs."""
    fleet = Fleet(directory)
    for node in fleet.nodes:
        http, raft = free_ports(2)
        network.relay(int(node.url.rpartition(":")[2]), http)
        network.relay(int(node.raft.rpartition(":")[2]), raft)
        node.url, node.raft = f"http://{LOOPBACK}:{http}", f"{LOOPBACK}:{raft}"
    with fleet:
        leader = fleet.leader()
        leader.post("/api/v1/jobs", {"name": "tick", "schedule": ["* * * * * *"], "script": "date"})
        time.sleep(seconds + 3 * WARM_UP_SECONDS)
        runs = leader.get("/api/v1/runs?job=tick&limit=500")["items"]
    return sorted(runs, key=lambda run: run["nominal_time"])[WARM_UP_SECONDS:][:seconds]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--delay-ms", type=float, default=100)
    parser.add_argument("--loss-percent", type=float, default=1)
    parser.add_argument("--seconds", type=int, default=60)
    options = parser.parse_args()
    network = SlowNetwork(options.delay_ms / 1000, options.loss_percent / 100)
    with tempfile.TemporaryDirectory() as directory:
        runs = measure(Path(directory), network, options.seconds)
    print(dict(Counter(run["reason"] or run["state"] for run in runs)))
    instant = datetime.fromisoformat
    late = [
        (instant(run["started_at"]) - instant(run["nominal_time"])).total_seconds()
        for run in runs
        if run["started_at"]
    ]
    print(
        f"late by {statistics.median(late):.2f} s at the median, {max(late):.2f} s at most, "
        f"{statistics.median(late[-10:]):.2f} s in the last ten runs"
    )


if __name__ == "__main__":
    main()
