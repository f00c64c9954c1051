"""The grid of nodes by scheduled time on the page of an every-node job."""

import re
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import run_id
from croncord.state.failures.recording import record_run
from tests.support.backend.many_jobs import row
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.web.page_client import check_html, open_pages


async def store(backend, nodes, hours, failures):
    await backend.job(target={"every_node": True})
    job, runs = backend.replica.state.job_named("backup"), {}
    for hour in range(hours):
        at = datetime(2026, 1, 1, hour, tzinfo=UTC)
        for node in nodes:
            state = RunState.FAILED if (node, hour) in failures else RunState.SUCCEEDED
            runs[node, hour] = replace(
                row(job, at, state, None),
                id=run_id(job.id, at, target=node),
                node=node,
                target=node,
                shard_count=len(nodes),
            )
    for run in runs.values():
        record_run(backend.replica.state, run, run.nominal_time)
    backend.run_history.put(list(runs.values()))
    await backend.run_history.flush()
    return {key: run.id for key, run in runs.items()}


async def grid(backend):
    """Return the page, and the linked runs by node."""
    async with open_pages(backend) as page_client:
        await page_client.sign_in("viewer")
        page = await page_client.text("/jobs/backup")
    check_html(page)
    rows = re.findall(r'<th scope="row"><a[^>]+>(\w+)</a>(.*?)</tr>', page)
    return page, {node: re.findall(r'href="/runs/(\w+)"', cells) for node, cells in rows}


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize(("count", "times"), [(30, 12), (500, 3)])
async def test_failing_nodes_come_first(count, times):
    nodes = [f"n{number}" for number in range(1, count + 1)]
    with fast_directory() as path:
        backend = await Backend.open(path, nodes=nodes)
        try:
            runs = await store(backend, nodes, 13, {("n9", 12), ("n8", 11)})
            page, rows = await grid(backend)
        finally:
            await backend.close()
    assert list(rows)[:3] == ["n9", "n8", "n1"]
    assert rows["n9"] == [runs["n9", 12 - age] for age in reversed(range(times))]
    assert f"1 of {count} nodes failing" in page
    assert f"Showing 20 of {count} nodes" in page
    assert len(page) < 150_000


async def test_a_rerun_replaces_the_failure_on_its_node(backend):
    runs = await store(backend, ["n1", "n2"], 1, {("n2", 0)})
    rerun = await backend.services.reruns.rerun(ADMIN, runs["n2", 0])
    _, rows = await grid(backend)
    assert rows == {"n1": [runs["n1", 0]], "n2": [rerun.id]}
