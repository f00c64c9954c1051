"""What a page of the list of jobs costs, from a small table to a large one.

    python benchmarks/planner/job_list.py [--jobs 1000 10000 100000] [--pages 200]

Processor time of the service and of its JSON, in one process, without HTTP and without asking a leader.
Page after page is asked for, a hundred jobs each, as by somebody who reads on. The state keeps its jobs in
these orders; a list that is filtered is looked for in the whole table each time.
"""

import argparse
import asyncio
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, cast

import msgspec
from decisions import state_of, tell

from croncord.clock import SystemClock
from croncord.config.security_policy import SecurityPolicy
from croncord.operations.jobs import JobsQuery
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.service import JobService
from croncord.service.patterns import PatternChecker
from croncord.service.runs.input_files import InputFileService
from croncord.service.runs.service import RunService
from croncord.service.script_checker import ScriptChecker
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState

sys.path.append(str(Path(__file__).resolve().parents[2]))  # for `tests.support`

from tests.support.backend.solo_replica import SoloReplica

READER = Caller("user:ada", "viewer", "127.0.0.1")
LISTS: dict[str, dict[str, Any]] = {
    "by name": {"sort": "name"},
    "by next run": {"sort": "next_run"},
    "with a tag": {"tag": ("rack-7",)},
}


async def page_times(state: ClusterState, where: dict[str, Any], pages: int) -> Sequence[float]:
    """Return the processor's milliseconds for each page, beginning anew after the last one."""
    replica = SoloReplica("n1")
    await replica.start()
    for job in state.jobs.values():
        replica.state.put_job(job)
    runs, files = (
        cast("RunService", None),
        cast("InputFileService", None),
    )  # a list asks for neither
    jobs = JobService(
        StateClient(replica, SystemClock()),
        runs,
        ScriptChecker(None),
        tuple,
        given_files=files,
        patterns=PatternChecker(),
        policy=SecurityPolicy(),
    )
    times, cursor = [], ""
    for _ in range(pages):
        begun = time.process_time()
        answer = await jobs.list(READER, JobsQuery(cursor=cursor, **where))
        msgspec.json.encode(answer)
        times.append(1000 * (time.process_time() - begun))
        cursor = answer.next_cursor or ""
    await replica.stop()
    return times


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--jobs", nargs="+", type=int, default=[1000, 10_000, 100_000])
    parser.add_argument("--pages", type=int, default=200)
    wanted = parser.parse_args()
    print(f"{'milliseconds a page':<40}{'pages':>6}{'p50':>9}{'p90':>9}{'ratio':>8}")
    first: dict[str, float] = {}
    for size in wanted.jobs:
        state = state_of(size)
        for what, where in LISTS.items():
            times = asyncio.run(page_times(state, where, wanted.pages))
            first.setdefault(what, sorted(times)[len(times) // 2])
            tell(f"{size:,} jobs, {what}", times, first[what])


if __name__ == "__main__":
    main()
