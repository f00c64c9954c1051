"""Users' regular expressions are compiled and matched only in a bounded number of subprocesses."""

import asyncio
import json
import re

import msgspec
import pytest
from msgspec import to_builtins

from croncord.clock.bounded_process import run_bounded
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import Parameter
from croncord.errors import Invalid, NotReady
from croncord.features.imports.operations import ImportWish, JobImport
from croncord.features.search.operations import SearchQuery
from croncord.operations.jobs import JobFields
from croncord.service import Caller
from croncord.service.jobs.test_runs import JobTestService
from tests.support.backend.services import ADMIN, OPERATOR, VIEWER
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

MARK = "from-a-user"
SLOW = "(?i)" + "[\u0100-\uffff]" * 95
"""Takes about a second to compile."""


def job_with(*patterns, name="job", **fields):
    parameters = [{"name": f"P{n}", "pattern": it} for n, it in enumerate(patterns)]
    return {"name": name, "script": "true", "parameters": parameters, **fields}


def slow_job():
    return job_with(*(f"{SLOW}{n}" for n in range(30)))


@pytest.fixture
def compiled(monkeypatch):
    """The marked patterns that this process compiles or matches, in any thread."""
    found = []
    original = re._compile

    def record(pattern, flags):
        if MARK in str(pattern):
            found.append(pattern)
        return original(pattern, flags)

    monkeypatch.setattr(re, "_compile", record)
    return found


@pytest.fixture
def processes(monkeypatch):
    """For each subprocess that is started, how many are running then, itself included."""
    running, counts = [], []

    async def record(command, **options):
        running.append(command)
        counts.append(len(running))
        try:
            return await run_bounded(command, **options)
        finally:
            running.pop()

    monkeypatch.setattr("croncord.text.regex_process.run_bounded", record)
    return counts


async def import_job(backend, fields, *, dry_run=True):
    wish = ImportWish(text=json.dumps(fields), dry_run=dry_run)
    (item,) = (await backend.imports.import_jobs(ADMIN, JobImport(body=wish))).items
    return item


@pytest.mark.full
async def test_daemon_compiles_no_pattern_of_a_user(backend, compiled):
    jobs = backend.services.jobs
    assert (await jobs.checks.validate(VIEWER, JobFields(body=job_with(f"{MARK}1")))).valid
    await jobs.create(ADMIN, job_with(f"{MARK}2"))
    await jobs.replace(ADMIN, "job", job_with(f"{MARK}3"))
    await jobs.replace(ADMIN, "other", job_with(f"{MARK}4", name="other"))
    await jobs.patch(ADMIN, "job", {"parameters": job_with(f"{MARK}5")["parameters"]})
    await jobs.restore(ADMIN, "job", 1)
    await jobs.run(ADMIN, "job", parameters={"P0": f"{MARK}2"})
    await backend.services.get(JobTestService).start(ADMIN, job_with(f"{MARK}6"))
    assert (await import_job(backend, job_with(f"{MARK}7"), dry_run=False)).done
    assert [it async for it in backend.search.search(VIEWER, SearchQuery(q=MARK, regex=True))]
    assert compiled == []
    read_job(job_with(MARK))  # as the command line does
    assert compiled == [MARK]


@pytest.mark.parametrize("pattern", ["(", "a{2,1}", "a{99999999999}", "(?a)(?u)a"])
async def test_node_reports_the_same_errors_as_the_command_line(backend, pattern):
    fields = job_with("fine", pattern, locks=["db", "db"])
    with pytest.raises(Invalid, match=r"P1\.pattern: is not a valid regular expression") as local:
        read_job(fields)
    with pytest.raises(Invalid) as saved:
        await backend.services.jobs.create(ADMIN, fields)
    assert saved.value.errors == local.value.errors
    verdict = await backend.services.jobs.checks.validate(VIEWER, JobFields(body=fields))
    assert msgspec.to_builtins(verdict.errors) == msgspec.to_builtins(list(local.value.errors))
    assert (await import_job(backend, job_with("fine", pattern))).refused == (
        f"parameters.P1.pattern: {local.value.errors[0].message}"
    )


@pytest.mark.full
async def test_patterns_that_compile_slowly_are_rejected(backend):
    (error,) = (
        await backend.services.jobs.checks.validate(VIEWER, JobFields(body=slow_job()))
    ).errors
    assert re.fullmatch(r"parameters\.P\d+\.pattern", error.field)
    assert error.message == "takes too long to compile; use a simpler pattern"


async def test_only_patterns_of_a_fully_valid_check_are_remembered(backend, processes):
    for patterns in (("a", "("), ("a",), ("a",)):
        await backend.services.jobs.checks.validate(VIEWER, JobFields(body=job_with(*patterns)))
    assert len(processes) == 2


async def test_stored_job_with_slow_patterns_can_be_run_edited_and_restored(backend, processes):
    await backend.job("job")
    state, jobs = backend.replica.state, backend.services.jobs
    stored = state.job_named("job")
    parameters = msgspec.convert(slow_job()["parameters"], tuple[Parameter, ...])
    spec = msgspec.structs.replace(stored.spec, parameters=parameters)
    state.put_job(msgspec.structs.replace(stored, spec=spec))
    assert (await jobs.run(OPERATOR, "job")).state == "pending"
    edited = await jobs.patch(OPERATOR, "job", {"schedule": "@daily"})
    assert (await jobs.checks.validate(VIEWER, JobFields(body=to_builtins(edited)))).valid
    await jobs.patch(OPERATOR, "job", {"parameters": []})
    assert len((await jobs.restore(OPERATOR, "job", edited.version)).parameters) == 30
    assert processes == []


async def test_at_most_two_pattern_processes_run_at_once(backend, processes):
    await backend.services.jobs.create(ADMIN, job_with("[0-9]+"))
    callers = [Caller(f"user:{n}", "operator", "127.0.0.1") for n in range(8)]
    processes.clear()
    await asyncio.gather(
        *(backend.services.jobs.run(it, "job", parameters={"P0": 1}) for it in callers)
    )
    assert len(processes) == 8
    assert max(processes) <= 2


@pytest.mark.full
async def test_slow_patterns_of_one_user_do_not_block_other_users(backend, processes):
    jobs = backend.services.jobs
    flood = [
        asyncio.create_task(jobs.checks.validate(VIEWER, JobFields(body=slow_job())))
        for _ in range(101)
    ]
    try:
        await eventually(lambda: processes and any(it.done() for it in flood), "a full queue")
        (rejected,) = [it.exception() for it in flood if it.done() and it.exception()]
        assert isinstance(rejected, NotReady)
        assert "too many pattern checks are queued" in rejected.message
        await jobs.create(OPERATOR, job_with("[0-9]+"))
        await jobs.run(OPERATOR, "job", parameters={"P0": 1})
        assert sum(it.done() for it in flood) < 50
    finally:
        for task in flood:
            task.cancel()
        await asyncio.gather(*flood, return_exceptions=True)


async def test_match_that_needs_too_much_memory_is_rejected(backend):
    await backend.services.jobs.create(ADMIN, job_with("(?:" + "()" * 200 + "a|b)*"))
    with pytest.raises(Invalid, match="the value of P0 against its pattern takes too long"):
        await backend.services.jobs.run(ADMIN, "job", parameters={"P0": "a" * 120_000})


async def test_huge_list_is_rejected_by_its_length(backend):
    fields = job_with(target={"labels": {f"a{n}": "b" for n in range(10_001)}})
    (error,) = (await backend.services.jobs.checks.validate(VIEWER, JobFields(body=fields))).errors
    assert to_builtins(error) == {
        "field": "target",
        "message": "is too large: a job may have at most 10000 list items and keys in total",
    }


async def test_unknown_parameters_give_a_bounded_number_of_errors(backend):
    await backend.job("job")
    with pytest.raises(Invalid) as caught:
        await backend.run("job", parameters={f"P{n}": "" for n in range(1000)})
    assert len(caught.value.errors) == 50
