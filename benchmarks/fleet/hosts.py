"""Three real members with TLS, and workers from `scriptless.py` with 20 pinned jobs each."""

import contextlib
import itertools
import json
import os
import select
import shutil
import subprocess
import sys
import time
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from harness import Fleet, FleetNode, wait_for
from sample_hosts import COMMANDS
from scriptless import Observed
from shifted_clock import ShiftedClock

from tests.support.nodes.tls_fleet import arguments_of, init_tls

HERE = Path(__file__).resolve().parent
JOBS_PER_HOST = 20
BURST_JOBS_PER_HOST = 4
BURST_PERIOD_SECONDS = 600
WORKERS_PER_PROCESS = 500
TOKEN_USES = 100
JOBS_PER_REQUEST = 500
HANG_SECONDS = 300
_DAY_SECONDS = 86400
_BEGAN = time.perf_counter()

Job = dict[str, Any]


def progress(text: str) -> None:
    print(f"[{time.perf_counter() - _BEGAN:4.0f} s] {text}", file=sys.stderr, flush=True)


class Version(NamedTuple):
    name: str
    source: Path
    has_autonomous_jobs: bool = False

    def environment(self) -> dict[str, str]:
        kept = {name: it for name, it in os.environ.items() if not name.startswith("CRONCORD_")}
        return kept | {"PYTHONPATH": str(self.source), "CRONCORD_BACKUPS": "false"}


class Plan(NamedTuple):
    members: Version
    workers: Version
    size: int
    first_port: int


class WorkerProcess:
    def __init__(
        self, version: Version, directory: Path, urls: list[str], names: list[str]
    ) -> None:
        self.names = names
        command = [sys.executable, str(HERE / "scriptless.py"), str(directory), *urls]
        with (directory / "workers.log").open("ab") as log:
            self.process = subprocess.Popen(
                command,
                env=version.environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )

    def call(self, *request: object) -> Any:
        assert self.process.stdout is not None
        print(json.dumps(request), file=self.process.stdin, flush=True)
        replies, _, _ = select.select([self.process.stdout], [], [], HANG_SECONDS)
        line = replies and replies[0].readline()
        assert line, f"the workers did not reply to {request[0]!r}; see workers.log"
        return json.loads(line)


class Hosts(Fleet):  # type: ignore[misc]  # the tests are not typed
    """A fleet. Its ports are fixed, because the members' data contains them."""

    def __init__(self, directory: Path, plan: Plan) -> None:
        super().__init__(directory, 0)
        self.plan = plan
        self.clock = ShiftedClock(directory / "clock")
        self.workers: list[WorkerProcess] = []
        self.burst_jobs: list[Job] = []
        self.daily_jobs: list[Job] = []
        ports = {f"n{it + 1}": plan.first_port + 2 * it for it in range(3)}
        common = ["--secret-file", str(directory / "secret")]
        for name, port in ports.items():
            common += ["--peer", f"{name}=127.0.0.1:{port + 1},https://127.0.0.1:{port}"]
        for name, port in ports.items():
            node = FleetNode(
                self, name, port, port + 1, common + arguments_of(directory / "tls", name)
            )
            node.url, node.ca = f"https://127.0.0.1:{port}", directory / "tls" / "ca.pem"
            node.PROGRAM = (str(HERE / "shifted_clock.py"), str(directory / "clock"))
            self.nodes.append(node)

    def start_nodes(self) -> None:
        for node in self.nodes:
            if not node.is_alive:
                node.start(environment=self.plan.members.environment())

    def wait_ready(self) -> None:
        for node in self.nodes:
            wait_for(node.is_ready, HANG_SECONDS, f"{node.name} to be ready")

    def start_cluster(self) -> None:
        self.start_nodes()
        names = [f"host-{number:04}" for number in range(self.plan.size)]
        urls = [it.url for it in self.nodes]
        for batch in _batches(names, WORKERS_PER_PROCESS):
            self.workers.append(WorkerProcess(self.plan.workers, self.directory, urls, batch))
        self.wait_ready()

    def close(self) -> None:
        for each in self.workers:
            each.process.kill()
            each.process.communicate()
        super().close()

    def populate(self) -> None:
        """Create the workers and their jobs."""
        names = [name for it in self.workers for name in it.names]
        samples = self.workers[0].call("adopted", names[0], _crontab(names[0]))
        for host, (index, sample) in itertools.product(names, enumerate(samples)):
            job = json.loads(json.dumps(sample).replace(names[0], host))
            digests = job["origin"]["imported"]
            for field in digests.keys() & {"description", "script", "script_of_import", "target"}:
                digests[field] = f"{zlib.crc32((host + digests[field]).encode()):08x}"
            if self.plan.workers.has_autonomous_jobs:
                job["autonomous"] = True
            jobs = self.burst_jobs if job["schedule"][0].startswith("*") else self.daily_jobs
            jobs.append(job | {"name": f"{host}-root-task-{index}", "timezone": "UTC"})
        assert len(self.burst_jobs + self.daily_jobs) == JOBS_PER_HOST * self.plan.size
        progress("creating the jobs")
        self.apply(self.burst_jobs + self.daily_jobs)
        self.join_workers()

    def join_workers(self) -> None:
        progress("joining the workers")
        for each in self.workers:
            for names in _batches(each.names, TOKEN_USES):
                each.call("connect", names, self.join_token())

    def join_token(self) -> str:
        wanted = {"role": "worker", "uses": TOKEN_USES}
        return str(self.nodes[0].post("/api/v1/cluster/join-token", wanted)["token"])

    def apply(self, jobs: Sequence[Job]) -> None:
        leader = self.leader()
        for number, batch in enumerate(_batches(jobs, JOBS_PER_REQUEST)):
            if number and number % 4 == 0:
                progress(f"  saved {number * JOBS_PER_REQUEST} of {len(jobs)} jobs")
            for _ in range(5):  # an overloaded cluster may time out, and a repetition is harmless
                answer = leader.call("POST", "/api/v1/jobs:apply", {"jobs": batch})
                if answer.status < 500:
                    break
                leader = self.leader()
            assert answer.status == 200, answer.body[:500]

    def status(self) -> Any:
        return self.alive()[0].get("/api/v1/cluster?stale=allow")

    def counts(self) -> Counter[str]:
        return sum((Counter(it.call("counts")) for it in self.workers), Counter())

    def take_observed(self) -> Observed:
        """Return what the workers saw since the last call."""
        parts = [msgspec.convert(it.call("take_observed"), Observed) for it in self.workers]
        return Observed(
            starts=[start for it in parts for start in it.starts],
            results={run: at for it in parts for run, at in it.results.items()},
            reconnections=sum(it.reconnections for it in parts),
            lag_seconds=max((it.lag_seconds for it in parts), default=0),
        )


def _batches(items: Sequence[Any], size: int) -> list[list[Any]]:
    return [list(items[first : first + size]) for first in range(0, len(items), size)]


def _crontab(host: str) -> str:
    """Return lines for the bursts from 10:00 on, and nightly ones."""
    lines = ["PATH=/usr/local/bin:/usr/bin:/bin"]
    for index in range(JOBS_PER_HOST):
        times = f"{7 * index % 60} {index % 6}"
        if index < BURST_JOBS_PER_HOST:
            times = f"*/{BURST_PERIOD_SECONDS // 60} 10-18"
        lines.append(
            f"{times} * * * {COMMANDS[index % len(COMMANDS)].format(tag=f'{host}-{index}')}"
        )
    return "\n".join(lines) + "\n"


def new_hosts(directory: Path, plan: Plan) -> Hosts:
    directory.mkdir(parents=True)
    hosts = Hosts(directory, plan)
    init_tls(directory / "tls", *(word for it in hosts.nodes for word in ("--name", it.name)))
    return hosts


def _prepare(directory: Path, plan: Plan) -> None:
    progress(f"preparing {plan.size} hosts of {plan.workers.name}")
    hosts = new_hosts(directory, plan)
    tomorrow = (time.time() // _DAY_SECONDS + 1) * _DAY_SECONDS
    hosts.clock.skip_to(tomorrow + 9 * 3600)
    with hosts:
        hosts.populate()
    prepared = [tomorrow + 10 * 3600, hosts.burst_jobs, hosts.daily_jobs]
    (directory / "prepared.json").write_text(json.dumps(prepared))


def _copy(prepared: Path, directory: Path) -> None:
    """Copy a fleet and evict it from the page cache, where its large pages would inflate `write_bytes`."""
    subprocess.run(["cp", "-a", prepared, directory], check=True)
    for log in directory.glob("*.log"):
        log.unlink()
    for path in filter(Path.is_file, directory.glob("n?/**/*")):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextlib.contextmanager
def running(plan: Plan, data: Path, directory: Path) -> Iterator[Hosts]:
    """Start a copy of the fleet that is prepared in `data`. Newer members upgrade the workers' fleet."""
    prefix = f"{plan.workers.name}-{plan.size}-"
    prepared = next(data.glob(f"{prefix}*"), data / f"{prefix}{plan.first_port}")
    plan = plan._replace(first_port=int(prepared.name.removeprefix(prefix)))
    if not prepared.exists():
        _prepare(directory, plan._replace(members=plan.workers))
        data.mkdir(parents=True, exist_ok=True)
        shutil.move(directory, prepared)
    _copy(prepared, directory)
    progress(
        f"starting members of {plan.members.name} and {plan.size} workers of {plan.workers.name}"
    )
    hosts = Hosts(directory, plan)
    first_burst, hosts.burst_jobs, hosts.daily_jobs = json.loads(
        (directory / "prepared.json").read_text()
    )
    hosts.clock.skip_to(first_burst - BURST_PERIOD_SECONDS)
    with hosts:
        progress("connecting the workers")
        for each in hosts.workers:
            each.call("connect", each.names, "")
        yield hosts
