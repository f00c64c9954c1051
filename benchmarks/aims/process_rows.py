"""What the processes cost by themselves: a command, and an idle member or worker."""

import contextlib
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from comparing import (
    BASELINE,
    BASELINE_NAME,
    NO_WORSE,
    Row,
    Setup,
    baseline_source,
    compile_sources,
    core_percent,
    family,
    family_cpu_ms,
    in_turns,
    start_jobs,
    wait_for_runs,
)
from harness import (
    AS_ADMIN,
    TOKEN,
    Client,
    FleetNode,
    GrowingFleet,
    daily_job,
    fleet,
    footprint,
    free_ports,
    wait_for,
)
from page_clients import AS_BROWSER

from croncord.features.discovery.tasks import CHECK_SECONDS
from tests import ROOT

ONE_REQUEST = """
import json, os, urllib.request
headers = {"Authorization": "Bearer " + os.environ["CRONCORD_TOKEN"]}
request = urllib.request.Request(os.environ["CRONCORD_URL"] + "/api/v1/jobs", headers=headers)
print(json.load(urllib.request.urlopen(request)))
"""
IDLE_SECONDS = 20
RUNS = 320
ADOPTED_LINES = 20
FULL_CHECK_SECONDS = 3600
WORKER_MIB = 42


def commands(_setup: Setup) -> Iterator[Row]:
    """Run commands and completions for a node with one job, each in a new process."""
    compile_sources(ROOT)
    with fleet(1) as nodes:
        node, job = nodes.leader(), daily_job(0)
        node.post("/api/v1/jobs", job)
        name, environment = job["name"], {"CRONCORD_URL": node.url, "CRONCORD_TOKEN": TOKEN}

        def command(line: str, expected: str) -> float:
            return _python_ms(["-m", "croncord", *line.split()], environment, expected)

        def tab(line: str, expected: str) -> float:
            shell = {"_ARGCOMPLETE": "1", "COMP_LINE": line, "COMP_POINT": str(len(line))}
            shell["_ARGCOMPLETE_STDOUT_FILENAME"] = "/dev/stdout"
            return _python_ms(["-m", "croncord"], environment | shell, expected)

        measures = {
            "control": partial(_python_ms, ["-c", ONE_REQUEST], environment, name),
            "croncord job list": partial(command, "job list", name),
            "croncord job show NAME": partial(command, f"job show {name}", name),
            "croncord cluster status": partial(command, "cluster status", node.name),
            "croncord --help": partial(command, "--help", "job"),
            "Tab for a command": partial(tab, "croncord job sh", "show"),
            "Tab for a job name": partial(tab, "croncord job show ", name),
        }
        used = in_turns(measures, 7)
    control = used.pop("control")
    for what, ms in used.items():
        yield Row(f"{what}, to a Python program with one request", ms, control, "ms", 4)


def _python_ms(arguments: Sequence[str], environment: dict[str, str], expected: str) -> float:
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    command = [sys.executable, *arguments]
    output = subprocess.check_output(command, env=os.environ | environment, cwd=ROOT, text=True)
    assert expected in output, f"{arguments} printed {output!r}"
    return 1000 * (sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before)


def footprints(_setup: Setup) -> Iterator[Row]:
    """Watch a member with a worker of each version, and a worker with adopted lines."""
    compile_sources(ROOT, baseline_source())
    with member_and_worker(None) as nodes:
        plain, adopted = nodes.nodes[1], _adopting_worker(nodes)
        yield from _beside_baseline()  # meanwhile the adopted host has its last full check
        yield from _adopted_host(nodes.nodes[0], plain, adopted)


def _beside_baseline() -> Iterator[Row]:
    with member_and_worker(None) as ours, member_and_worker(BASELINE) as theirs:
        time.sleep(CHECK_SECONDS + 5)  # each new node is searched once for abandoned entries
        pids = [
            node.process.pid for pair in zip(ours.nodes, theirs.nodes, strict=True) for node in pair
        ]
        shares = core_percent(pids, IDLE_SECONDS)
        yield Row(
            f"Idle CPU of a member, to {BASELINE_NAME}", shares[0], shares[1], "% core", NO_WORSE
        )
        yield Row(f"Idle CPU of a worker, to {BASELINE_NAME}", shares[2], shares[3], "% core")
        yield from _memory(ours, theirs, "without jobs", NO_WORSE)
        yield _all_memory("an idle member", ours.nodes[0])
        yield _all_memory("an idle worker", ours.nodes[1], WORKER_MIB)
        for nodes in (ours, theirs):
            _use(nodes)
        yield from _memory(ours, theirs, f"after {RUNS} runs and 100 pages", None)


def _adopting_worker(nodes: GrowingFleet) -> FleetNode:
    """Add a worker, and adopt the lines of its sample crontab."""
    member, crontab = nodes.nodes[0], nodes.directory / "samples/etc/cron.d/app"
    crontab.parent.mkdir(parents=True)
    jobs = map(daily_job, range(ADOPTED_LINES))
    crontab.write_text("".join(f"{it['schedule']} root {it['script']}" for it in jobs))
    worker = _add_worker(nodes, "w2", None, "--discovery-samples", str(crontab.parents[2]))
    wait_for(lambda: _entry_states(member, worker), what="the worker's entries")
    request = member.post("/api/v1/discovered:adopt", {"node": worker.name})["request"]
    progress = f"/api/v1/discovered/requests/{request}"
    wait_for(lambda: member.get(progress)["is_finished"], what="the adoption")
    return worker


def _entry_states(member: FleetNode, worker: FleetNode) -> list[str]:
    listed = member.get(f"/api/v1/discovered?refresh=true&node={worker.name}")
    return [it["state"] for it in listed["items"]]


def _adopted_host(member: FleetNode, plain: FleetNode, adopted: FleetNode) -> Iterator[Row]:
    pid = adopted.process.pid
    share, control = core_percent([pid, plain.process.pid], CHECK_SECONDS)
    before = family_cpu_ms(pid)
    assert _entry_states(member, adopted) == ["adopted"] * ADOPTED_LINES
    scan_ms = family_cpu_ms(pid) - before
    assert "could not check" not in member.log.read_text()
    yield Row(
        f"Idle CPU of a worker with {ADOPTED_LINES} adopted lines, to one without",
        share + 100 * scan_ms / (1000 * FULL_CHECK_SECONDS),
        control,
        "% core",
        1.5,
        f"with child processes, and with one full scan of {scan_ms:.0f} ms per hour",
    )
    # A real host's lines run like under cron, which needs the Python shim as a priority does.
    job = {"name": "nice", "script": "true", "nice": 1, "target": {"nodes": [adopted.name]}}
    member.post("/api/v1/jobs", job)
    run = member.post("/api/v1/jobs/nice/run", {})
    assert member.get(f"/api/v1/runs/{run['id']}?wait=50")["state"] == "succeeded"
    yield _all_memory("that worker after a run in the Python shim", adopted)


def _all_memory(whose: str, node: FleetNode, aim: float | None = None) -> Row:
    """Count a file that several of the processes have mapped only once."""
    processes = family(node.process.pid)
    own_mib = sum(footprint(it.pid).own_mib for it in processes)
    mapped: Counter[str] = Counter()
    for process in processes:
        mapped |= Counter({it.path: it.rss - it.anonymous for it in process.memory_maps()})
    note = f"{len(processes)} processes; without mapped files: {own_mib:.0f} MiB"
    total = own_mib + mapped.total() / 2**20
    return Row(f"Memory of {whose}, with all its processes", total, None, "MiB", aim, note)


@contextlib.contextmanager
def member_and_worker(release: object) -> Iterator[GrowingFleet]:
    with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
        nodes = GrowingFleet(Path(place))
        nodes.nodes[0].release = release
        with nodes:
            nodes.nodes.append(_add_worker(nodes, "w1", release))
            yield nodes


def _add_worker(nodes: GrowingFleet, name: str, release: object, *arguments: str) -> FleetNode:
    member = nodes.nodes[0]
    token_file = nodes.directory / f"{name}.join-token"
    token_file.write_text(nodes.make_token(role="worker")["token"])
    joins = ["--role", "worker", "--join", member.url, "--join-token-file", str(token_file)]
    worker = FleetNode(nodes, name, *free_ports(2), [*joins, *arguments])
    worker.release = release
    worker.start()
    wait_for(lambda: _is_up(member, worker), what="the worker")
    return worker


def _is_up(member: FleetNode, worker: FleetNode) -> bool:
    views = member.get("/api/v1/nodes")["items"]
    return any(it["name"] == worker.name and it["state"] == "up" for it in views)


def _use(nodes: GrowingFleet) -> None:
    member = nodes.nodes[0]
    names = [f"job-{number}" for number in range(RUNS)]
    member.post("/api/v1/jobs:apply", {"jobs": [{"name": it, "script": "date"} for it in names]})
    start_jobs(member, names)
    wait_for_runs(member)
    browser = Client(member, AS_ADMIN | AS_BROWSER)
    for name in names[:20]:
        for path in ("/", "/jobs", "/runs", "/nodes", f"/jobs/{name}"):
            browser.raw("GET", path)


def _memory(
    ours: GrowingFleet, theirs: GrowingFleet, when: str, aim: float | None
) -> Iterator[Row]:
    for role, *nodes in zip(("member", "worker"), ours.nodes, theirs.nodes, strict=True):
        new, old = (footprint(node.process.pid) for node in nodes)
        yield Row(
            f"Resident memory of a {role} {when}, to {BASELINE_NAME}",
            new.own_mib + new.mapped_mib,
            old.own_mib + old.mapped_mib,
            "MiB",
            aim if role == "member" else None,
            f"the daemon's process; without mapped files: {new.own_mib:.0f} and {old.own_mib:.0f} MiB",
        )
