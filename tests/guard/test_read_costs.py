"""Reads that visit every job do not also visit every node, or repeat their work for each job."""

import sys
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from croncord.domain.model import Target
from croncord.domain.node_model import RemovedNode
from croncord.features.discovery.operations import AdoptionRequest, DiscoveryQuery, EntryAdoption
from croncord.features.discovery.service import DiscoveryService
from croncord.operations import ReadInput
from croncord.service.cluster.job_checks import JobChecksService, jobs_without_node
from croncord.state.cluster.awaited import BY_RESTORE
from croncord.web import stream
from tests.support.backend.listed_hosts import ListedHosts, finish_moves
from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.web.api_client import api_client
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.guard

STEPS = "".join(f"rsync -a /srv/{it} backup:/srv || exit 1\n" for it in range(50))


@asynccontextmanager
async def backend_with(count, fields=lambda _number: {}):
    with fast_directory() as directory:
        backend = await Backend.open(directory)
        try:
            state = backend.replica.state
            first = state.jobs[(await backend.job("job-0", **fields(0))).id]
            for number in range(count):
                spec = replace(first.spec, name=f"job-{number}", **fields(number))
                state.put_job(
                    replace(first, id=f"{number:016x}" if number else first.id, spec=spec)
                )
            yield backend
        finally:
            await backend.close()


async def lines_of(work):
    """Return the result, and the number of lines that ran. Each step of a scan counts."""
    lines = 0

    def count(_frame, _event, _argument):
        nonlocal lines
        lines += 1
        return count

    previous = sys.gettrace()
    sys.settrace(count)
    try:
        return await work, lines
    finally:
        sys.settrace(previous)


def job_checks(backend):
    return backend.services.get(JobChecksService).checks(ADMIN, ReadInput())


def leaders_check(backend):
    return jobs_without_node(backend.replica.state)


def warnings(backend):
    return backend.services.jobs.checks.warnings_of(ADMIN, [*backend.replica.state.jobs.values()])


@pytest.mark.parametrize("read", [job_checks, leaders_check, warnings])
async def test_a_job_costs_the_same_among_many_nodes(read):
    async def lines(nodes):
        async with backend_with(500) as backend:
            crowd_of_nodes(backend, nodes, role="worker")
            return (await lines_of(read(backend)))[1]

    assert await lines(100) < 1.5 * await lines(2)


async def test_a_job_costs_the_same_among_many_nodes_that_have_not_returned():
    async def lines_per_job(count):
        async with backend_with(count) as backend:
            state = backend.replica.state
            for job in [*state.jobs.values()]:
                node = RemovedNode(name=job.name, at=backend.clock.now(), by=BY_RESTORE)
                state.removed[job.id] = node
                state.put_job(
                    replace(job, spec=replace(job.spec, target=Target(nodes=(job.name,))))
                )
            found, lines = await lines_of(leaders_check(backend))
            assert sum("has not returned" in it for it in found.values()) == count
            return lines / count

    assert await lines_per_job(200) < 1.2 * await lines_per_job(20)


async def test_an_edit_makes_doctor_parse_only_that_script():
    async def lines_after_edit(script):
        async with backend_with(100, lambda _: {"script": script}) as backend:
            await job_checks(backend)
            await backend.services.jobs.patch(ADMIN, "job-7", {"script": "dump | xz > a\n"})
            found, lines = await lines_of(job_checks(backend))
            assert [it.message.split(":")[0] for it in found.items if "xz" in it.message] == [
                "job-7"
            ]
            return lines

    assert await lines_after_edit(f"{STEPS}dump | gzip > a\n") < 1.5 * await lines_after_edit(
        "true\n"
    )


@pytest.mark.parametrize(
    "script", [STEPS, f"#!/bin/bash\n# Backup\n\nset -euo pipefail\n{STEPS}dump | gzip > a\n"]
)
async def test_doctor_parses_no_script_without_a_pipe_or_that_begins_with_pipefail(script):
    async def lines(text):
        async with backend_with(100, lambda _: {"script": text}) as backend:
            return (await lines_of(job_checks(backend)))[1]

    assert await lines(script) < 1.5 * await lines("true\n")


async def test_a_further_page_of_discovered_entries_compares_only_those_that_have_changed():
    async with backend_with(1) as backend:
        hosts, service = ListedHosts(backend), backend.services.get(DiscoveryService)
        for number in range(50):
            hosts.add("n1", f"task{number}")
        await service.adopt(ADMIN, EntryAdoption(body=AdoptionRequest(node="n1")))
        await finish_moves(backend)
        before, first = await lines_of(service.entries(ADMIN, DiscoveryQuery(refresh=True)))
        await backend.ran(before.items[7].job, state="failed")
        after, further = await lines_of(service.entries(ADMIN, DiscoveryQuery()))
        assert after.items[7].last_result == "failed" != before.items[7].last_result
        assert after.items == (await service.entries(ADMIN, DiscoveryQuery(refresh=True))).items
        assert further < 0.4 * first


@pytest.mark.parametrize("kind", ["csv", "ndjson"])
async def test_an_audit_export_is_written_in_large_pieces(kind, monkeypatch):
    writes, write = [], stream._write

    async def counted_write(response, data):
        writes.append(data)
        await write(response, data)

    monkeypatch.setattr(stream, "_write", counted_write)
    async with backend_with(1) as backend, api_client(backend) as api:
        for number in range(150):
            await backend.services.jobs.patch(ADMIN, "job-0", {"description": str(number)})
        text = await (await api.ask("GET", f"/api/v1/audit?format={kind}")).text()
    assert text.count("job-0") > 150
    assert 0 < len(writes) <= 2


async def test_a_log_search_reads_the_nodes_as_often_for_many_hits(monkeypatch):
    async with backend_with(1) as backend, open_pages(backend) as pages:
        await pages.sign_in()
        await backend.ran("job-0", b"once\n")
        for _ in range(20):
            await backend.ran("job-0", b"often\n")
        reads, peers = [], backend.services.cluster.peers
        monkeypatch.setattr(backend.services.cluster, "peers", lambda: reads.append(1) or peers())
        assert (await pages.text("/logs?q=once")).count("<mark>") == 1
        for_one = len(reads)
        assert (await pages.text("/logs?q=often")).count("<mark>") == 20
        assert len(reads) == 2 * for_one > 0
