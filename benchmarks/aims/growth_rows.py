"""Costs that must not grow with the size of something: each is compared with a smaller case."""

import contextlib
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path

from comparing import (
    WAIT_SECONDS_MAX,
    Row,
    Setup,
    UnrelatedRuns,
    core_percent,
    family_cpu_ms,
    in_turns,
    start_jobs,
    wait_for_rest,
    wait_for_runs,
)
from decisions import Leader, state_of_nodes
from harness import AS_ADMIN, Client, FleetNode, fleet
from page_clients import AS_BROWSER

from tests.support.servers.git_servers import Repository

WORKFLOWS, STEPS = 30, 8
GROUP_SIZES = (60, 900)
OTHER_FILES = 5000
WAIT_COUNTS = (10, 100, 1000)
WAIT_SECONDS = 15
"""Three periods of the check for files."""
GIT_FILES, JOBS_PER_FILE = 90, 10
POLL_SECONDS = 4
"""Long enough to make a commit between two polls."""


def workflows(_setup: Setup) -> Iterator[Row]:
    """Load `/workflows` after an unrelated run, at a node with 1 run of each workflow and one with 10."""
    with fleet(1) as young, fleet(1) as old:
        nodes = {
            "young": _run_workflows(young.leader(), 1),
            "old": _run_workflows(old.leader(), 10),
        }
        used = in_turns({age: partial(_pages(it), "/workflows") for age, it in nodes.items()}, 9)
    what = f"/workflows with {WORKFLOWS} of {STEPS} steps after 10 runs, to 1 run"
    yield Row(what, used["old"], used["young"], "ms", 2.7)


def _run_workflows(node: FleetNode, count: int) -> FleetNode:
    jobs = [
        {"name": f"flow{flow}-{step}", "script": "true"}
        | ({"after": [f"flow{flow}-{step - 1}"]} if step else {})
        for flow in range(WORKFLOWS)
        for step in range(STEPS)
    ]
    node.post("/api/v1/jobs:apply", {"jobs": jobs})
    for _ in range(count):
        start_jobs(node, [f"flow{flow}-0" for flow in range(WORKFLOWS)])
        wait_for_runs(node)
    last = node.get(f"/api/v1/runs?job=flow0-{STEPS - 1}&state=succeeded")["items"]
    assert len(last) == count, f"the last step succeeded {len(last)} of {count} times"
    return node


def _pages(node: FleetNode) -> Callable[[str], float]:
    """Return a function that measures a page after an unrelated run."""
    wait_for_rest(node.process.pid)
    browser = Client(node, AS_ADMIN | AS_BROWSER)
    return partial(UnrelatedRuns(node, node.process.pid).request_ms, browser)


def item_page(_setup: Setup) -> Iterator[Row]:
    """Load the run pages of different items of a small and a large fan-out."""
    with fleet(1) as nodes:
        node, paths = nodes.leader(), {}
        for size in GROUP_SIZES:
            name, items = f"items-{size}", [f"item-{number}" for number in range(size)]
            node.post(
                "/api/v1/jobs", {"name": name, "script": "true", "for_each": {"items": items}}
            )
            start_jobs(node, [name])
            wait_for_runs(node)
            runs = node.get(f"/api/v1/runs?job={name}&state=succeeded&limit=1000")["items"]
            assert len(runs) == size, f"{len(runs)} of {size} items succeeded"
            paths[name] = iter([f"/runs/{run['id']}" for run in runs[:: size // 10]])
        page_ms = _pages(node)

        def next_ms(name: str) -> float:
            return page_ms(next(paths[name]))

        small, large = in_turns({name: partial(next_ms, name) for name in paths}, 9).values()
    what = f"One item's page in a group of {GROUP_SIZES[1]}, to a group of {GROUP_SIZES[0]}"
    yield Row(what, large, small, "ms", 2.5)


def file_waits(_setup: Setup) -> Iterator[Row]:
    """Watch nodes whose jobs all wait for files in one directory, with their scanner processes."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="croncord-bench-")))
        for number in range(OTHER_FILES):
            (directory / f"other-{number}.csv").touch()
        nodes = [stack.enter_context(fleet(1)).leader() for _ in WAIT_COUNTS]
        for node, count in zip(nodes, WAIT_COUNTS, strict=True):
            jobs = {f"shop{it}": [{"file": f"{directory}/shop{it}-*.csv"}] for it in range(count)}
            specs = [{"name": it, "script": "true", "wait_for": wait} for it, wait in jobs.items()]
            node.post("/api/v1/jobs:apply", {"jobs": specs})
            start_jobs(node, list(jobs))
        time.sleep(6)
        shares = core_percent([node.process.pid for node in nodes], WAIT_SECONDS)
        waiting = tuple(node.get("/api/v1/cluster")["open_runs"] for node in nodes)
        assert waiting == WAIT_COUNTS, f"{waiting} runs were waiting"
    for few, many in ((0, 1), (1, 2)):
        what = f"{WAIT_COUNTS[many]:,} file waits in one directory, to {WAIT_COUNTS[few]}"
        yield Row(what, shares[many], shares[few], "% core", 2.2)


def every_node(_setup: Setup) -> Iterator[Row]:
    """Plan and apply the runs of an every-node job in this process, without real workers."""

    def run_ms(leader: Leader, rounds: int) -> float:
        began = time.process_time()
        for _ in range(rounds):
            leader.round()
            leader.now += timedelta(seconds=59)
        return 1000 * (time.process_time() - began) / rounds / len(leader.state.nodes)

    measures = {
        str(it): partial(run_ms, Leader(state_of_nodes(it)), 1000 // it) for it in (20, 1000)
    }
    few, many = in_turns(measures, 5).values()
    what = "One run of an every-node job at 1,000 nodes, to 20 nodes"
    yield Row(what, many, few, "ms", 1.5, "planning and applying only, with simulated nodes")


def commits(_setup: Setup) -> Iterator[Row]:
    """Sync a source with 900 jobs, then single commits. The time includes child processes."""
    control = f"to the first sync of {GIT_FILES * JOBS_PER_FILE} jobs"
    for how, aims in (("A commit", (0.1, 0.15)), ("`source sync` of a commit", (None, None))):
        rounds = (_sync(is_polled=aims[0] is not None) for _ in range(3))
        first, outside, one_job = map(statistics.median, zip(*rounds, strict=True))
        yield Row(f"{how} outside the path, {control}", outside, first, "ms", aims[0])
        yield Row(f"{how} of one job, {control}", one_job, first, "ms", aims[1])


def _sync(*, is_polled: bool) -> tuple[float, float, float]:
    """Return the CPU time of three syncs. A manual one plans all jobs, to list them."""
    with fleet(1) as nodes:
        node, path = nodes.leader(), "/api/v1/sources/shop"
        repository = Repository(nodes.directory / "repository")
        seconds = POLL_SECONDS if is_polled else 86_400
        source = {"repository": repository.url, "path": "jobs", "every_seconds": seconds}

        def sync_ms(files: dict[str, str], begin: Callable[[], object]) -> float:
            commit = repository.commit(files)
            before = family_cpu_ms(node.process.pid)
            begin()
            for _ in range(WAIT_SECONDS_MAX):
                time.sleep(1)
                wait_for_rest(node.process.pid)
                used = family_cpu_ms(node.process.pid) - before
                status = node.get(path)
                if (status["state"], status["commit"]) == ("synced", commit):
                    return used
            raise TimeoutError(status["message"])

        files = {f"jobs/{number}.toml": _job_file(number) for number in range(GIT_FILES)}
        edited = {"jobs/0.toml": _job_file(0).replace("echo", "echo edited", 1)}
        first = sync_ms(files, partial(node.change, "PUT", path, source))
        sync = partial(time.sleep, 2) if is_polled else partial(node.post, f"{path}/sync")
        return first, sync_ms({"README": "new"}, sync), sync_ms(edited, sync)


def _job_file(number: int) -> str:
    return "".join(
        f'[[jobs]]\nname = "job-{number}-{it}"\nschedule = "{it} 3 29 2 *"\nscript = "echo {it}"\n'
        for it in range(JOBS_PER_FILE)
    )
