"""Compares the workers' own list of starts with the records and logs of every member."""

from collections import Counter
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

from harness import Client, FleetNode
from hosts import Hosts, progress
from scriptless import Observed

Due = set[tuple[str, float]]
"""Job names with scheduled times."""

UNREADABLE_LOGS_MAX = 5
"""Each failed read can take a whole timeout."""


def records(node: FleetNode, due: Due) -> list[Any]:
    """Return a member's records from the first of these times on."""
    since = datetime.fromtimestamp(min(at for _, at in due), UTC)
    path = f"/api/v1/runs?stale=allow&skipped=all&limit=1000&since={since:%FT%TZ}&cursor="
    page = node.change("GET", path)
    found = list(page["items"])
    while page["next_cursor"]:
        page = node.change("GET", path + page["next_cursor"])
        found += page["items"]
    return found


def count_faults(
    hosts: Hosts, due: Due, observed: Observed, *, has_other_runs: bool = False
) -> int:
    """Print the violations of guarantees, and return their number. Each member reads a third of the logs."""
    starts = Counter((job, at) for _, job, at, _ in observed.starts)
    runs = [run for run, *_ in observed.starts]
    faults: dict[str, Collection[object]] = {
        "started twice": [it for it, count in starts.items() if count > 1],
        "started but not due": starts.keys() - due,
    }

    def check(number: int) -> None:
        node = hosts.nodes[number]
        found = records(node, due)
        if has_other_runs:
            found = [it for it in found if _job_and_time(it) in due]
        times = Counter(map(_job_and_time, found))
        succeeded = {it["id"] for it in found if it["state"] == "succeeded"}
        faults[f"due without a record on {node.name}"] = due - times.keys()
        faults[f"recorded twice on {node.name}"] = [it for it in times if times[it] > 1]
        faults[f"started without a result on {node.name}"] = {*runs} - succeeded
        faults[f"succeeded without a start on {node.name}"] = succeeded - {*runs}
        share = [it for it in runs[number :: len(hosts.nodes)] if it in succeeded]
        faults[f"logs not read through {node.name}"] = _unreadable(node, share)
        if not number:
            ends = Counter(f"{it['state']} {it['reason'] or ''}".strip() for it in found)
            progress(f"  records of {len(due)} due times: {dict(ends)}")

    with ThreadPoolExecutor() as pool:
        list(pool.map(check, range(len(hosts.nodes))))
    for what, cases in faults.items():
        if cases:
            progress(f"  FAULT: {len(cases)} {what}, such as {next(iter(cases))}")
    return sum(map(len, faults.values()))


def _job_and_time(record: Any) -> tuple[str, float]:
    return record["job"], datetime.fromisoformat(record["nominal_time"]).timestamp()


def _unreadable(node: FleetNode, runs: list[str]) -> list[str]:
    client = Client(node)
    problems: list[str] = []
    for run in runs:
        if len(problems) == UNREADABLE_LOGS_MAX:
            progress(f"  stopped reading logs through {node.name}")
            break
        try:
            text = client.raw("GET", f"/api/v1/runs/{run}/log?stale=allow").decode()
        except (RuntimeError, OSError) as error:
            client, text = Client(node), str(error)
        if text != f"done {run}\n":
            problems.append(f"{run}: {text!r}")
    return problems
