"""The grid of nodes by scheduled time on the page of an every-node job."""

import re
from datetime import UTC, datetime

import pytest
from many_jobs import row
from msgspec.structs import replace
from page_visitor import check_html, visiting
from sample_services import ADMIN, Office, fast_directory

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import run_id


async def store(office, nodes, hours, failures):
    await office.job(target={"every_node": True})
    job, runs = office.replica.state.job_named("backup"), {}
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
    office.ledger.put(list(runs.values()))
    await office.ledger.flush()
    return {key: run.id for key, run in runs.items()}


async def grid(office):
    """Return the page, and the linked runs by node."""
    async with visiting(office) as visitor:
        await visitor.sign_in("viewer")
        page = await visitor.text("/jobs/backup")
    check_html(page)
    rows = re.findall(r'<th scope="row"><a[^>]+>(\w+)</a>(.*?)</tr>', page)
    return page, {node: re.findall(r'href="/runs/(\w+)"', cells) for node, cells in rows}


@pytest.mark.parametrize(("count", "times"), [(30, 12), (500, 3)])
async def test_failing_nodes_come_first(count, times):
    nodes = [f"n{number}" for number in range(1, count + 1)]
    with fast_directory() as path:
        office = await Office.open(path, nodes=nodes)
        try:
            runs = await store(office, nodes, 13, {("n9", 12), ("n8", 11)})
            page, rows = await grid(office)
        finally:
            await office.close()
    assert list(rows)[:3] == ["n9", "n8", "n1"]
    assert rows["n9"] == [runs["n9", 12 - age] for age in range(times)]
    assert f"1 of {count} nodes failing" in page
    assert f"Showing 20 of {count} nodes" in page
    assert len(page) < 150_000


async def test_a_rerun_replaces_the_failure_on_its_node(office):
    runs = await store(office, ["n1", "n2"], 1, {("n2", 0)})
    rerun = await office.services.reruns.rerun(ADMIN, runs["n2", 0])
    _, rows = await grid(office)
    assert rows == {"n1": [runs["n1", 0]], "n2": [rerun.id]}
