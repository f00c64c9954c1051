"""No GET request blocks the event loop for long, however large the cluster is.

Every route is requested on two small clusters. The work of its longest loop iteration is counted,
and extrapolated to 10,000 jobs, 5,000 queued runs and a workflow of 500 steps.
"""

import asyncio
import re
from itertools import product

import pytest
from aiohttp.test_utils import TestClient

from croncord.features.web import ENDPOINTS, PAGE_MODULES
from croncord.web.app import create_app
from croncord.web.pages import render_error, setup_pages
from tests.support.backend.large_cluster import populate
from tests.support.backend.services import ADMIN_TOKEN, Backend, fast_directory
from tests.support.counting_loop import SECONDS_PER_STEP, CountingLoop
from tests.support.web.api_client import NodeServer
from tests.support.web.page_client import PageClient

pytestmark = pytest.mark.guard

SMALL, LARGE, FULL = 1000, 2500, 10_000
"""From 1,000 jobs on, pages and per-job metrics are full and no longer grow."""
STEPS_MAX = round(0.050 / SECONDS_PER_STEP)
PARTS = {
    "job": ["job-00009", "queued-1"],
    "run": ["{workflow}", "{queued}"],
    "flow": ["{workflow}"],
    "calendar": ["holidays"],
    "name": ["n1", "holidays"],
}
"""Values for the variable parts of paths. Other parts name nothing that exists."""
QUERIES = [
    "/find?q=gzip",
    "/jobs?q=nothing+tag:prod",
    "/jobs?sort=next_run",
    "/jobs?state=failed",
    "/jobs/preview?schedule=0+*+*+*+*",
    "/runs?job=queued-1",
    "/runs?state=pending",
    "/logs?q=timeout",
    "/workflows/step-000",
    "/api/v1/jobs?node=n1&sort=updated_at",
    "/api/v1/jobs?limit=400&scripts=true",
    "/api/v1/runs?limit=400&skipped=series",
    "/api/v1/schedule/preview?expr=0+0+29+2+*&n=100&tz=Europe/Berlin",
]


def test_no_get_request_blocks_the_loop_at_full_size():
    with asyncio.Runner(loop_factory=CountingLoop) as runner:
        small, large = (runner.run(longest_turns(jobs)) for jobs in (SMALL, LARGE))
    scale = (FULL - LARGE) / (LARGE - SMALL)
    expected = {
        path: round(max(small[path], steps, steps + (steps - small[path]) * scale))
        for path, steps in large.items()
    }
    too_long = {path: steps for path, steps in expected.items() if steps > STEPS_MAX}
    assert not too_long, "do less work in these routes, or call `checkpoint` in their loops"


async def longest_turns(jobs):
    with fast_directory() as directory:
        backend = await Backend.open(directory)
        try:
            workflow = await populate(
                backend, jobs=jobs, queued=jobs // 2, steps=jobs // 20, hours=1
            )
            ids = {"workflow": workflow, "queued": max(backend.replica.state.open_runs)}
            return await request_everything(backend, ids)
        finally:
            await backend.close()


async def request_everything(backend, ids):
    app = create_app(backend.services, ENDPOINTS, error_page=render_error)
    setup_pages(app, backend.services, PAGE_MODULES)
    async with TestClient(NodeServer(app)) as client:
        await PageClient(backend, client).sign_in()
        measure = asyncio.get_running_loop().longest_turn
        return {path: await measure(get(client, path.format(**ids))) for path in paths_of(app)}


def paths_of(app):
    for route in app.router.routes():
        if route.method == "GET":
            path = route.resource.canonical
            names = re.findall(r"{(\w+)}", path)
            for values in product(*(PARTS.get(name, ["1"]) for name in names)):
                yield path.format(**dict(zip(names, values, strict=True)))
    yield from QUERIES


async def get(client, path):
    is_api = path.startswith(("/api/", "/metrics"))
    headers = {"Authorization": f"Bearer {ADMIN_TOKEN}"} if is_api else {}
    async with client.get(path, headers=headers, allow_redirects=False) as response:
        assert response.status < 500, path
        assert response.status == 200 or path not in QUERIES, path
        if response.content_type != "text/event-stream":
            await response.read()
