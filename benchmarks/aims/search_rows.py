"""Searches and shell completion among 10,000 jobs with 2 kB scripts."""

import contextlib
import json
import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from comparing import (
    BASELINE,
    BASELINE_NAME,
    NO_WORSE,
    WAIT_SECONDS_MAX,
    Row,
    Setup,
    compile_sources,
    cpu_ms,
    in_turns,
    request_ms,
    wait_for_rest,
    wait_for_runs,
)
from harness import TOKEN, Client, Fleet, FleetNode, daily_job, wait_for

from tests import ROOT
from tests.support.releases import Release

FEW, SOME, MANY = 60, 1000, 10_000
KINDS = ("backup", "cleanup", "export", "import", "mail", "report", "sync", "vacuum")
SCRIPT = "#!/bin/bash\n" + "pg_dump --format=custom customers | gzip > /backup/customers.gz\n" * 31
"""Every job matches the search `backup`, and the search `b`."""
QUERIES = (
    "q=backup",
    "state=waiting",
    "owner=ops&node=n1&tag=backup",
    "sort=updated_at",
    "sort=last_run",
)
"""Every job matches each of them."""
GROWTH_AIM = 15
"""Linear growth is 10."""


def searches(_setup: Setup) -> Iterator[Row]:
    compile_sources(ROOT, BASELINE.source)
    with _member(FEW) as few, _member(SOME) as some, _member(MANY) as many:
        yield from _completion(few, many)
        yield from _growth(some, many)
        with _member(MANY, BASELINE) as old:
            yield from _beside_baseline(many, old)


@contextlib.contextmanager
def _member(jobs: int, release: Release | None = None) -> Iterator[FleetNode]:
    with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
        nodes = Fleet(Path(place), 1)
        (node,) = nodes.nodes
        node.release = release
        with nodes:
            for start in range(0, jobs, 250):
                batch = [_job(number) for number in range(start, min(jobs, start + 250))]
                node.post("/api/v1/jobs:apply", {"jobs": batch})
            wait_for_rest(node.process.pid)
            yield node


def _job(number: int) -> dict[str, object]:
    return daily_job(number) | {"name": _name(number), "script": SCRIPT, "owner": "ops"}


def _name(number: int) -> str:
    return f"{KINDS[number % len(KINDS)]}-{number:05}"


def _cli(node: FleetNode, *words: str, **variables: str) -> str:
    """Run the CLI of the node's release."""
    place = ROOT if node.release is None else node.release.source
    environment = os.environ | {"CRONCORD_URL": node.url, "CRONCORD_TOKEN": TOKEN} | variables
    command = [sys.executable, "-m", "croncord", *words]
    return subprocess.check_output(command, env=environment, cwd=place, text=True)


def _completion(few: FleetNode, many: FleetNode) -> Iterator[Row]:
    for prefix, typed, aim in (("b", "one letter", 1.5), ("", "no letter", None)):
        tab = partial(_tab_ms, prefix)
        used = in_turns({"few": partial(tab, few, FEW), "many": partial(tab, many, MANY)}, 7)
        what = f"Tab after {typed} with {MANY:,} jobs, to {FEW}"
        yield Row(what, used["many"], used["few"], "ms", aim, "CPU time of the CLI and the member")


def _tab_ms(prefix: str, node: FleetNode, jobs: int) -> float:
    line = f"croncord job run {prefix}"
    shell = {"_ARGCOMPLETE": "1", "COMP_LINE": line, "COMP_POINT": str(len(line))}
    before = _children_ms() + cpu_ms(node.process.pid)
    offered = _cli(node, _ARGCOMPLETE_STDOUT_FILENAME="/dev/stdout", **shell).split()
    used = _children_ms() + cpu_ms(node.process.pid) - before
    expected = sorted(name for name in map(_name, range(jobs)) if name.startswith(prefix))
    assert offered == expected, f"Tab offered {len(offered)} of {len(expected)} names"
    return used


def _children_ms() -> float:
    return 1000 * sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def _growth(some: FleetNode, many: FleetNode) -> Iterator[Row]:
    for query in QUERIES:
        pages = partial(_pages_ms, query)
        used = in_turns({"some": partial(pages, some, SOME), "many": partial(pages, many, MANY)}, 2)
        what = f"All pages of {query} with {MANY:,} jobs, to {SOME:,}"
        yield Row(what, used["many"], used["some"], "ms", GROWTH_AIM)


def _empty_cache(node: FleetNode) -> None:
    """Restart the member. The views of 1,000 jobs stay in its cache, but those of 10,000 may not."""
    node.stop()
    node.start()
    wait_for(node.is_ready, WAIT_SECONDS_MAX, "the member")
    node.get("/api/v1/jobs?limit=1")
    wait_for_rest(node.process.pid)


def _pages_ms(query: str, node: FleetNode, jobs: int) -> float:
    """Follow `next_cursor` with the default page size."""
    _empty_cache(node)
    client, names, cursor = Client(node), [], ""
    before = cpu_ms(node.process.pid)
    while cursor is not None:
        page = client.call("GET", f"/api/v1/jobs?{query}&cursor={cursor}")
        names += [job["name"] for job in page["items"]]
        cursor = page["next_cursor"]
    used = cpu_ms(node.process.pid) - before
    assert sorted(names) == sorted(map(_name, range(jobs))), f"{query} listed {len(names)} jobs"
    return used


def _beside_baseline(new: FleetNode, old: FleetNode) -> Iterator[Row]:
    for what, measure, rounds, aim in (
        ("job list WORD", _command_ms, 1, NO_WORSE),
        ("The web UI's job list for a search, again", _web_ms, 5, None),
    ):
        used = in_turns({"new": partial(measure, new), "old": partial(measure, old)}, rounds)
        label = f"{what}, with {MANY:,} jobs, to {BASELINE_NAME}"
        yield Row(label, used["new"], used["old"], "ms", aim, "CPU time of the member")


def _command_ms(node: FleetNode) -> float:
    _empty_cache(node)
    before = cpu_ms(node.process.pid)
    listed = json.loads(_cli(node, "job", "list", "gzip", "--json"))
    used = cpu_ms(node.process.pid) - before
    assert [it["name"] for it in listed] == sorted(map(_name, range(MANY)))
    return used


def _web_ms(node: FleetNode) -> float:
    def load() -> None:
        page = Client(node).raw("GET", "/jobs?q=customers")
        assert _name(0) in page.decode()

    node.post(f"/api/v1/jobs/{_name(MANY - 1)}/run")  # or the whole response would be reused
    wait_for_runs(node)
    wait_for_rest(node.process.pid)
    return request_ms(node.process.pid, load)
