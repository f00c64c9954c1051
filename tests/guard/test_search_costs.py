"""A later page of the job list, and shell completion, cost the same among few and many jobs."""

import asyncio
import sys
from argparse import Namespace
from contextlib import asynccontextmanager
from itertools import product

import pytest
from aiohttp.test_utils import TestClient
from msgspec.structs import replace

from croncord.cli import completion
from croncord.domain.auth.credentials import Grant
from croncord.features.web import ENDPOINTS
from croncord.operations.jobs import JobsQuery
from croncord.service import Caller
from croncord.web.app import create_app
from tests.support.backend.large_cluster import SCRIPT
from tests.support.backend.services import ADMIN, ADMIN_TOKEN, Backend, fast_directory
from tests.support.web.api_client import NodeServer

pytestmark = pytest.mark.guard

FEW, MANY = 400, 4000
TEAM = Caller("token:team", "viewer", "", grants=(Grant(role="viewer", tags=("team",)),))
QUERIES = [
    {"q": "gzip"},
    {"state": ("waiting",)},
    {"state": ("paused",)},
    {"owner": ("ops",), "node": ("n1",), "without_tag": ("old",)},
    {"q": "gzip", "tag": ("team",), "sort": "-name"},
    {"sort": "updated_at"},
    {"sort": "last_run"},
    {"sort": "next_run"},
]


@asynccontextmanager
async def backend_with(count):
    """Give a backend with so many jobs, of which half are paused, and with three named `b...`."""
    with fast_directory() as directory:
        backend = await Backend.open(directory)
        try:
            await backend.put_calendar("holidays", {"dates": ["02-29"]})
            for name in ("b1", "b2", "b3"):
                await backend.job(
                    name, script=SCRIPT, owner="ops", tags=["team"], schedule="@daily"
                )
            state = backend.replica.state
            first = state.job_named("b1")
            for number in range(count):
                spec = replace(first.spec, name=f"job-{number:05}", paused=number % 2 == 0)
                state.put_job(replace(first, id=f"{number:016x}", spec=spec))
            yield backend
        finally:
            await backend.close()


async def calls_of(work):
    """Return how many Python and C functions this thread calls for it."""
    calls = 0

    def count(_frame, event, _argument):
        nonlocal calls
        calls += event in ("call", "c_call")

    sys.setprofile(count)
    try:
        await work
    finally:
        sys.setprofile(None)
    return calls


async def calls_for_third_pages(count):
    found = {}
    async with backend_with(count) as backend:
        jobs = backend.services.jobs
        for caller, fields in product((ADMIN, TEAM), QUERIES):
            query = JobsQuery(limit=50, **fields)
            for _ in range(2):
                query = replace(query, cursor=(await jobs.list(caller, query)).next_cursor)
            await jobs.list(caller, query)  # builds the views
            await backend.ran("b1")
            found[caller.name, str(fields), "run"] = await calls_of(jobs.list(caller, query))
            await jobs.patch(ADMIN, "b2", {"description": f"{caller.name} {fields}"})
            await backend.services.state_client.problem_index.refresh()  # any read would do this
            found[caller.name, str(fields), "edit"] = await calls_of(jobs.list(caller, query))
    return found


async def test_a_later_page_costs_as_many_calls_among_many_jobs():
    few, many = await calls_for_third_pages(FEW), await calls_for_third_pages(MANY)
    assert not {case: (few[case], calls) for case, calls in many.items() if calls > 1.5 * few[case]}


async def calls_for_completion(count):
    async with (
        backend_with(count) as backend,
        TestClient(NodeServer(create_app(backend.services, ENDPOINTS))) as client,
    ):
        args = Namespace(url=str(client.make_url("")), token=ADMIN_TOKEN)

        async def press_tab():
            names = await asyncio.to_thread(completion._job_names, "b", args)
            assert list(names) == ["b1", "b2", "b3"]

        await press_tab()
        return await calls_of(press_tab())


async def test_completion_costs_the_member_as_many_calls_among_many_jobs():
    assert await calls_for_completion(MANY) < 1.5 * await calls_for_completion(FEW)
