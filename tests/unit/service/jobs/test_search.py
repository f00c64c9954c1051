"""Searches that keep their matches, against examining every job."""

import random
from collections import Counter
from datetime import timedelta
from itertools import product

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.operations.jobs import JobsQuery, NamesQuery
from croncord.service import Caller
from croncord.service.auth.visibility import sees
from croncord.service.jobs import next_allowed_time, sorting
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.search import kept, names
from croncord.service.jobs.search.conditions import filter_of
from croncord.service.jobs.sorting import SORTS, sort_key
from croncord.service.jobs.views import job_state
from croncord.service.paging import in_order
from tests.support.backend.services import ADMIN

RED = Caller("token:red", "viewer", "", grants=(Grant(role="viewer", tags=("red",)),))
FILTERS = [
    {},
    {"q": "gzip"},
    {"q": "gzip", "tag": ("blue",), "state": ("waiting", "failed")},
    {"state": ("paused", "running", "succeeded")},
    {"node": ("n1",), "without_tag": ("blue",)},
    {"owner": ("ann",), "paused": False},
]
QUERIES = [
    JobsQuery(sort=sign + sort, limit=3, **it)
    for it in FILTERS
    for sort in SORTS
    for sign in ("", "-")
]
FIELDS = {
    "script": ["gzip a\n", "true\n"],
    "tags": [[], ["red"], ["blue"], ["red", "blue"]],
    "owner": ["Ann", "bob"],
    "schedule": ["@manual", "@hourly", "30 3 * * *"],
    "target": [{"nodes": []}, {"nodes": ["n2"]}],
}


async def add_job(backend, rng):
    fields = {name: rng.choice(values) for name, values in FIELDS.items()}
    await backend.job(f"job-{rng.random()}", **fields)


async def change_something(backend, rng):
    jobs, state = backend.services.jobs, backend.replica.state
    job = rng.choice(list(state.jobs.values()))
    match rng.choice([*FIELDS, "add", "delete", "rename", "pause", "calendar", *["run"] * 4]):
        case "add":
            await add_job(backend, rng)
        case "delete":
            await jobs.delete(ADMIN, job.id, kill=True)
        case "rename":
            await jobs.patch(ADMIN, job.id, {"name": f"job-{rng.random()}"})
        case "pause":
            await (jobs.resume if job.spec.paused else jobs.pause)(ADMIN, job.id)
        case "calendar":
            await backend.put_calendar(
                "quiet", {"times": [rng.choice(["03:00-04:00", "00:00-23:00"])]}
            )
            await jobs.patch(ADMIN, job.id, {"calendars": ["quiet"]})
        case "run" if not state.count_runs(job.id):
            run = await backend.run(job.id)
            if not job.spec.target.nodes:
                await backend.launch(run.id)
                if result := rng.choice(["succeeded", "failed", ""]):
                    await backend.finish(run.id, result)
        case field if field in FIELDS:
            await jobs.patch(ADMIN, job.id, {field: rng.choice(FIELDS[field])})


def examine_all(state, caller, query):
    """Return the matching jobs' IDs in order, and the counts by state."""
    jobs = [
        it for it in state.jobs.values() if sees(caller, it) and {*query.tag} <= {*it.spec.tags}
    ]
    jobs = filter_of(state, caller, query).matching(state, jobs)
    entries = [
        (sort_key(job, query.sort.removeprefix("-"), state, OpenTicks()), job.id, job)
        for job in jobs
        if not query.state or job_state(state, job) in query.state
    ]
    ordered = in_order(entries, descending=query.sort.startswith("-"))
    return [it[1] for it in ordered], Counter(job_state(state, job) for job in jobs)


async def pages(backend, caller, query):
    while query.cursor is not None:
        page = await backend.services.jobs.list(caller, query)
        yield page
        query = replace(query, cursor=page.next_cursor)


@pytest.mark.heavy
@pytest.mark.parametrize("uses_indexes", [True, False])
async def test_every_search_is_right_after_each_change(backend, monkeypatch, uses_indexes):
    monkeypatch.setattr(sorting, "_PASSED_PER_SORTED", 1000 if uses_indexes else 0)
    rng = random.Random(uses_indexes)
    for _ in range(15):
        await add_job(backend, rng)
    for _ in range(25):
        for caller, query in product((ADMIN, RED), QUERIES):
            ids, states = examine_all(backend.replica.state, caller, query)
            found = [page async for page in pages(backend, caller, query)]
            assert [job.id for page in found for job in page.items] == ids, query
            assert all((it.total, it.states) == (len(ids), states) for it in found), query
        for _ in range(3):
            await change_something(backend, rng)


@pytest.mark.parametrize("sort", SORTS)
async def test_a_job_that_does_not_change_is_on_exactly_one_page(backend, sort):
    rng, state = random.Random(1), backend.replica.state
    for _ in range(60):
        await add_job(backend, rng)
    query = JobsQuery(q="gzip", sort=sort, limit=2)
    await backend.put_calendar("quiet", {"times": ["03:00-04:00"]})
    before, (ids, _) = state.jobs.copy_entries(), examine_all(state, ADMIN, query)
    listed = []
    async for page in pages(backend, ADMIN, query):
        listed += [job.id for job in page.items]
        assert all("gzip" in state.jobs[job.id].spec.script for job in page.items)
        await change_something(backend, rng)
    same = [it for it in ids if state.jobs.get(it) is before[it] and not state.last_due(it)]
    assert len(same) > 10
    assert [it for it in listed if it in same] == same


async def test_a_search_includes_the_changes_made_while_it_paused(backend, monkeypatch):
    for name in "abc":
        await backend.job(name, script="gzip\n", tags=["red"])
    changes = [{"name": "d", "script": "gzip\n", "tags": ["red"]}]

    async def pause():
        if changes:
            await backend.job(**changes.pop())
            await backend.services.jobs.delete(ADMIN, "a")
            await backend.services.jobs.patch(ADMIN, "b", {"tags": []})

    monkeypatch.setattr(kept, "_BATCH", 1)
    monkeypatch.setattr(kept, "checkpoint", pause)
    page = await backend.services.jobs.list(RED, JobsQuery(q="gzip"))
    assert ([job.name for job in page.items], page.states) == (["c", "d"], {"waiting": 2})


@pytest.mark.usefixtures("fixed_date")
async def test_a_job_moves_up_once_its_next_allowed_time_is_found(backend, monkeypatch):
    monkeypatch.setattr(next_allowed_time, "LOOKED_AT", 1)
    day = backend.clock.now().date()
    await backend.put_calendar(
        "nights", {"times": ["03:00-04:00"], "dates": [f"{day}/{day + timedelta(days=9)}"]}
    )
    await backend.job("blocked", schedule="30 3 * * *", calendars=["nights"])
    await backend.job("later", schedule="@at 2190-01-01T00:00:00Z")
    query = JobsQuery(sort="next_run", limit=1)
    firsts = [(await backend.services.jobs.list(ADMIN, query)).items[0].name for _ in range(12)]
    assert (firsts[0], firsts[-1]) == ("later", "blocked")


@pytest.mark.parametrize(
    ("caller", "prefix", "expected"),
    [
        (ADMIN, "", ["B", "a", "b", "b 1", "b 2", "bé", "c"]),
        (ADMIN, "b", ["b", "b 1", "b 2", "bé"]),
        (ADMIN, "x", []),
        (RED, "", ["b 2", "c"]),
        (RED, "b", ["b 2"]),
    ],
)
async def test_names_are_those_of_the_visible_jobs_with_the_prefix(
    backend, monkeypatch, caller, prefix, expected
):
    monkeypatch.setattr(names, "_BATCH", 2)
    for name in ("c", "b 2", "b", "bé", "b 1", "a", "B"):
        tags = ["red"] if name in ("c", "b 2") else []
        await backend.job(name, tags=tags, description=f"About {name}\nDetails")
    found = await backend.services.jobs.names(caller, NamesQuery(prefix=prefix))
    assert [(it.name, it.summary) for it in found.items] == [(it, f"About {it}") for it in expected]
