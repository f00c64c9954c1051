"""What the processes cost by themselves: a command, and an idle member or worker."""

import contextlib
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from comparing import (
    BASELINE,
    BASELINE_NAME,
    Row,
    Setup,
    baseline_source,
    compile_sources,
    core_percent,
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
    wait_for,
)
from page_clients import AS_BROWSER

from tests import ROOT

ONE_REQUEST = """
import json, os, urllib.request
headers = {"Authorization": "Bearer " + os.environ["CRONCORD_TOKEN"]}
request = urllib.request.Request(os.environ["CRONCORD_URL"] + "/api/v1/jobs", headers=headers)
print(json.load(urllib.request.urlopen(request)))
"""
IDLE_SECONDS = 20
RUNS = 320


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
    """Watch a member with a worker of each version, without jobs and after runs and pages."""
    compile_sources(ROOT, baseline_source())
    with _member_and_worker(None) as ours, _member_and_worker(BASELINE) as theirs:
        time.sleep(5)
        pids = [
            node.process.pid for pair in zip(ours.nodes, theirs.nodes, strict=True) for node in pair
        ]
        shares = core_percent(pids, IDLE_SECONDS)
        yield Row(f"Idle CPU of a member, to {BASELINE_NAME}", shares[0], shares[1], "% core", 0.5)
        yield Row(f"Idle CPU of a worker, to {BASELINE_NAME}", shares[2], shares[3], "% core")
        yield from _memory(ours, theirs, "without jobs", 1)
        for nodes in (ours, theirs):
            _use(nodes)
        yield from _memory(ours, theirs, f"after {RUNS} runs and 100 pages", None)


@contextlib.contextmanager
def _member_and_worker(release: object) -> Iterator[GrowingFleet]:
    with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
        nodes = GrowingFleet(Path(place))
        (member,) = nodes.nodes
        member.release = release
        with nodes:
            worker = nodes.machine("w1", "--role", "worker")
            worker.release = release
            nodes.give(worker, nodes.make_token(role="worker")["token"])
            worker.start()
            wait_for(lambda: _is_up(member, worker), what="the worker")
            nodes.nodes.append(worker)
            yield nodes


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
