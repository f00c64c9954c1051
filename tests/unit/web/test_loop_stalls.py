"""No request blocks the event loop for long, however large the state is.

A stall is the CPU time of the loop's thread within one iteration. It is compared with a control from
the same run, reading the whole run history at once, so the speed and load of the machine cancel out.
"""

import asyncio
import gc
import time
from datetime import timedelta

import msgspec
import pytest

from croncord.domain.audit.entry import AuditEntry
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.source_model import ManagedJob, Source, SourceSpec
from croncord.features.web import ENDPOINTS
from croncord.protocol.ports import RunFilter
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.sources.table import SOURCES
from tests.support.backend.many_jobs import row
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

JOBS, FINISHED, QUEUED, AUDITED = 3000, 60_000, 3000, 25_000
STALL_MAX = 0.3
"""As a share of the control."""

ENDLESS = {"/api/v1/events"}
QUERIES = {
    "/api/v1/logs/search": ["q=absent", "q=absent&regex=true", "q=absent&job=job-0"],
    "/api/v1/schedule/preview": ["expr=@daily&n=100"],
    "/api/v1/jobs": ["limit=1000", "q=absent", "sort=next_run"],
    "/api/v1/runs": ["", "skipped=series", "state=pending"],
    "/api/v1/audit": ["", "by=absent", "format=csv", "format=ndjson&by=absent"],
}
NOT_FOUND = (
    "/api/v1/started/",
    "/api/v1/ping/",
    "/api/v1/runs/{run}/files/{path}",
    "/api/v1/discovered/requests/",
)
"""These get made-up names; their cost does not depend on the size of the state."""
JOB = {"name": "new", "script": "true"}
VALIDATIONS = {
    "a calendar that blocks all runs": {"schedule": "0 3 * * *", "calendars": ["never"]},
    "many choices": {"parameters": [{"name": "A", "choices": [1] * 500_000}]},
    "many labels": {"target": {"labels": {f"a{n}": "b" for n in range(50_000)}}},
    "a long duration": {"timeout_seconds": "1s" * 900_000},
}


async def fill(backend) -> str:
    """Create jobs, silent finished runs, queued runs and audit entries; return a run with a log."""
    await backend.job("job-0", schedule="17 4 * * *", tags=["team"])
    await backend.put_calendar("never", {"kind": "allowed", "dates": ["2020-01-01"]})
    with_log = await backend.ran("job-0", b"hello\n")
    state, now = backend.replica.state, backend.clock.now()
    first = state.job_named("job-0")
    jobs = [first]
    for n in range(1, JOBS):
        spec = msgspec.structs.replace(first.spec, name=f"job-{n}", tags=())
        jobs.append(msgspec.structs.replace(first, id=f"{n:016x}", spec=spec))
        state.put_job(jobs[-1])
    settings = SourceSpec(repository="file:///shop")
    source = Source(id="1", name="shop", spec=settings, updated_at=now, updated_by="")
    SOURCES.of(state)["shop"] = source
    for job in jobs[1:]:
        MANAGED_JOBS.of(state)[job.id] = ManagedJob(source="shop", file="a.toml", commit="a" * 40)
    for n in range(QUEUED):
        queued = row(jobs[n % 10], now - timedelta(seconds=n + 1), RunState.PENDING, None)
        state.put_run(msgspec.structs.replace(queued, node=None, claimed_at=None, finished_at=None))
    times = (now - timedelta(hours=1, seconds=n) for n in range(FINISHED))
    backend.run_history.put(
        [row(jobs[n % 2], at, RunState.SUCCEEDED, None) for n, at in enumerate(times)]
    )
    entry = {"at": now, "by": "user:ada", "address": "", "action": "job.edit", "subject": "job:a"}
    backend.audit.put([AuditEntry(index=1000 + n, **entry) for n in range(AUDITED)])
    await backend.run_history.flush()
    await backend.audit.flush()
    return with_log


async def longest_stall(work):
    """Return the result of `work`, and the most CPU seconds that one loop iteration took meanwhile."""
    task = asyncio.ensure_future(work)
    longest = 0.0
    while not task.done():
        began = time.thread_time()
        await asyncio.sleep(0)
        longest = max(longest, time.thread_time() - began)
    return task.result(), longest


def control_seconds(backend) -> float:
    began, before = time.thread_time(), ""
    while rows := backend.run_history.page(RunFilter(), limit=100, before=before):
        before = rows[-1].id
    return time.thread_time() - began


@pytest.fixture
def no_garbage_collection():
    """A collection takes as long as the test process is large, whichever request it interrupts."""
    gc.disable()
    yield
    gc.enable()


RESTRICTED = ("/api/v1/sources", "/api/v1/tokens", "/api/v1/credentials")
"""The service denies these to the token of a viewer."""


def requests(run_id):
    """Yield name, method, path, role, body and expected status of each request."""
    parts = {"name": "n1", "job": "job-0", "run": run_id, "flow": run_id, "calendar": "never"}
    parts |= {"job_id": "a", "run_id": "b", "proof": "c", "path": "d", "key": "e", "event": "start"}
    parts |= {"source": "shop", "deleted_job": "old", "request": "f"}
    for endpoint in ENDPOINTS:
        if endpoint.method == "GET" and endpoint.path not in ENDLESS:
            status = 404 if endpoint.path.startswith(NOT_FOUND) else 200
            is_for_viewers = endpoint.role == "viewer" and not endpoint.path.startswith(RESTRICTED)
            for role in ("viewer", "team") if is_for_viewers else ("admin",):
                for query in QUERIES.get(endpoint.path, [""]):
                    path = f"{endpoint.path.format(**parts)}?{query}"
                    yield f"{path} as {role}", "GET", path, role, None, status
    for name, fields in VALIDATIONS.items():
        yield f"validate {name}", "POST", "/api/v1/jobs:validate", "viewer", JOB | fields, 200
    body = {"text": "@daily true", "dry_run": True}
    yield "import dry run", "POST", "/api/v1/jobs:import", "operator", body, 200
    yield "backup", "POST", "/api/v1/cluster/backup", "admin", {"ledger": True}, 200


@pytest.mark.full
@pytest.mark.usefixtures("no_garbage_collection")
async def test_no_request_stalls_the_loop_on_a_large_state(backend, api):
    run_id = await fill(backend)
    await backend.job("old", tags=["team"])
    await backend.services.jobs.delete(ADMIN, "old")
    team = {"name": "team", "grants": [{"role": "viewer", "tags": ["team"]}]}
    api.tokens["team"] = (await backend.services.users.create_token(ADMIN, team)).token
    await api.get("/api/v1/openapi.json")  # built once per process

    async def status_of(method, path, role, data):
        headers = {"Content-Type": "application/json"}
        answer = await api.ask(method, path, role=role, data=data, headers=headers)
        await answer.read()
        return answer.status

    control = control_seconds(backend)
    stalls = {}
    for name, method, path, role, body, expected in requests(run_id):
        data = body and msgspec.json.encode(body)
        status, seconds = await longest_stall(status_of(method, path, role, data))
        assert status == expected, name
        stalls[name] = round(seconds / control, 2)
    assert {name: share for name, share in stalls.items() if share > STALL_MAX} == {}
