"""The first run on a worker that needs the Python zygote."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from comparing import (
    BASELINE,
    BASELINE_NAME,
    NO_WORSE,
    Row,
    Setup,
    compile_sources,
    in_turns,
    wait_for_rest,
    wait_for_runs,
)
from harness import WITNESS, GrowingFleet, starts, wait_for
from process_rows import member_and_worker

from tests import ROOT

ROUNDS = 5
SCHEDULED_AFTER_SECONDS = 3
WITH_SECRET = {"secrets": ["KEY"]}
CASES: dict[str, tuple[dict[str, Any], bool]] = {
    "scheduled run with a secret": (WITH_SECRET, True),
    "manual run with a secret": (WITH_SECRET, False),
    "manual run with a limit": ({"limits": {"open_files": 1000}}, False),
}


def first_runs(_setup: Setup) -> Iterator[Row]:
    """Restart a worker of each version before each run. Delays are by the script's own clock."""
    compile_sources(ROOT, BASELINE.source)
    with member_and_worker(None) as ours, member_and_worker(BASELINE) as theirs:
        sides = {"ours": ours, "theirs": theirs}
        for nodes in sides.values():
            nodes.nodes[0].change("PUT", "/api/v1/secrets/KEY", {"value": "not-a-real-key"})
        for what, (fields, is_scheduled) in CASES.items():
            delay = partial(_delay_ms, fields=fields, is_scheduled=is_scheduled)
            ms = in_turns({name: partial(delay, it) for name, it in sides.items()}, ROUNDS)
            title = f"Delay of a worker's first {what}, to {BASELINE_NAME} (wall time)"
            yield Row(title, ms["ours"], ms["theirs"], "ms", NO_WORSE)


def _delay_ms(nodes: GrowingFleet, *, fields: dict[str, Any], is_scheduled: bool) -> float:
    member, worker = nodes.nodes
    name = f"first-{time.time_ns()}"
    witness = Path(nodes.directory, name)
    job = {"name": name, "script": WITNESS % witness, "target": {"nodes": [worker.name]}, **fields}
    if is_scheduled:
        _restart_worker(nodes)
        due = time.time() // 1 + SCHEDULED_AFTER_SECONDS
        schedule = f"{datetime.fromtimestamp(due, UTC):%S %M %H} * * *"
        member.post("/api/v1/jobs", job | {"schedule": schedule, "timezone": "UTC"})
    else:
        member.post("/api/v1/jobs", job)
        _restart_worker(nodes)
        due = time.time()
        member.post(f"/api/v1/jobs/{name}/run", {})
    (start,) = wait_for(lambda: starts(witness), what="the script")
    wait_for_runs(member)
    return 1000 * float(start.at - due)


def _restart_worker(nodes: GrowingFleet) -> None:
    """Also run a plain script, so that only what the measured run needs in addition is cold."""
    member, worker = nodes.nodes
    worker.stop()
    worker.start()
    name = f"plain-{time.time_ns()}"
    member.post("/api/v1/jobs", {"name": name, "script": "true", "target": {"nodes": ["w1"]}})
    run = member.post(f"/api/v1/jobs/{name}/run", {})
    assert member.get(f"/api/v1/runs/{run['id']}?wait=50")["state"] == "succeeded"
    wait_for_rest(worker.process.pid, 0.2)
