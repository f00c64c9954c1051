"""Lists of a tag-limited caller: the same entries as a filtered full list, at the team's own cost."""

import random
from datetime import timedelta

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.logs.store import Reading
from croncord.operations.jobs import JobsQuery
from croncord.operations.runs import RunsQuery
from croncord.service import Caller
from croncord.state.tables.table import Table
from tests.support.backend.many_jobs import ENDS, row
from tests.support.backend.services import ADMIN
from tests.support.builders import put_finished

JOBS = 300


def viewer(tag):
    return Caller("user:tim", "viewer", "127.0.0.1", grants=(Grant(role="viewer", tags=(tag,)),))


@pytest.fixture
async def services(backend):
    await backend.job("first", schedule="0 4 * * *")
    state, now, rng, records = backend.replica.state, backend.clock.now(), random.Random(4), []
    first = state.job_named("first")
    for number in range(JOBS):
        tags = ("wide",) * (number % 5 == 0) + ("narrow",) * (number < 3)
        spec = replace(first.spec, name=f"job{number}", tags=tags, paused=rng.random() < 0.1)
        due = first.next_due + timedelta(minutes=rng.randrange(50))
        job = replace(first, id=f"{rng.getrandbits(64):016x}", spec=spec, next_due=due)
        state.put_job(job)
        for age in rng.sample(range(100), rng.randrange(4)):
            at = now.replace(microsecond=0) - timedelta(minutes=age)
            records.append(row(job, at, *rng.choice(ENDS)))
            put_finished(state, records[-1])
    backend.run_history.put(records)
    await backend.run_history.flush()
    return backend.services


async def all_pages(read, caller, **options):
    pages = [await read(caller, **options)]
    while cursor := pages[-1]["next_cursor"]:
        pages.append(await read(caller, cursor=cursor, **options))
    return [item for page in pages for item in page["items"]], pages[0]


async def all_runs(services, caller, **options):
    pages = [await services.runs.list(caller, RunsQuery(**options))]
    while cursor := pages[-1].next_cursor:
        pages.append(await services.runs.list(caller, RunsQuery(cursor=cursor, **options)))
    return [run for page in pages for run in page.items]


@pytest.mark.heavy
@pytest.mark.parametrize("tag", ["wide", "narrow", "unused"])
async def test_lists_equal_the_filtered_lists_of_an_admin(services, tag):
    async def list_jobs(caller, **options):
        return to_builtins(await services.jobs.list(caller, JobsQuery(**options)))

    for sort in ("name", "-name", "next_run", "-next_run", "last_run", "-last_run"):
        everything, _ = await all_pages(list_jobs, ADMIN, sort=sort, limit=1000)
        own = [job for job in everything if tag in job["tags"]]
        searched = await services.jobs.list(viewer(tag), JobsQuery(q="job"))
        for caller, options in ((viewer(tag), {}), (ADMIN, {"tag": (tag,)})):
            jobs, page = await all_pages(list_jobs, caller, sort=sort, limit=7, **options)
            assert (jobs, page["total"], page["states"]) == (own, len(own), searched.states)
    job_ids = {job["id"] for job in own}
    for options in ({}, {"state": ["failed", "missed"]}, {"skipped": "none"}):
        everything = await all_runs(services, ADMIN, limit=1000, **options)
        runs = await all_runs(services, viewer(tag), limit=7, **options)
        expected = sorted(run.id for run in everything if run.job_id in job_ids)
        assert sorted(run.id for run in runs) == expected


async def test_a_removed_tag_hides_a_job_and_its_runs_at_once(services):
    caller = viewer("wide")
    run = (await services.runs.list(caller, RunsQuery())).items[0]
    await services.jobs.patch(ADMIN, run.job, {"tags": []})
    assert run.job not in {it.job for it in (await services.runs.list(caller, RunsQuery())).items}
    assert run.job not in {it.name for it in (await services.jobs.list(caller, JobsQuery())).items}


async def test_lists_do_not_visit_the_jobs_of_other_teams(services, monkeypatch):
    await services.state_client.problem_index.refresh()  # built once, for all users
    visits = []
    for owner, name in ((Caller, "may_job"), (Table, "__getitem__"), (Reading, "below")):
        real = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *args, real=real: visits.append(1) or real(*args))
    await services.runs.list(viewer("narrow"), RunsQuery(skipped="unpaused"))
    await services.jobs.list(viewer("narrow"), JobsQuery())
    assert len(visits) < JOBS / 2
