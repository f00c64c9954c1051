"""Ownership, drift, pausing and pruning when a source applies its commits."""

import random
from contextlib import suppress

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Forbidden, Invalid, NotFound, VersionChanged
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.operations.jobs import JobRef, JobsQuery
from croncord.service import Caller
from croncord.state.sources.commands import DeleteSource
from croncord.state.sources.managed_jobs import MANAGED_JOBS, VERSION_COMMITS
from croncord.state.tables.job_versions import VERSIONS_KEPT
from tests.support.backend.managed_source import SampleSource, job
from tests.support.backend.services import ADMIN

FIXER = ADMIN.overriding("incident 7")
A, B, C = job("a"), job("b"), job("c")
B_AFTER_A = job("b", after=[{"job": "a"}], for_each={"from": "a"})
TEAM = {"tags": ["shop"], "user": "app"}
PIPELINE = Caller(
    "token:ci",
    "viewer",
    "",
    grants=(Grant(role="operator", tags=("shop",), run_as=("app",)),),
    scopes=("plan",),
)


@pytest.fixture
async def shop(backend):
    return await SampleSource.add(backend)


@pytest.fixture
def jobs(backend):
    return backend.services.jobs


async def test_versions_name_their_commit_and_moving_a_job_is_no_version(backend, shop, jobs):
    assert await shop.sync(A) == {"a": "create"}
    assert await shop.sync(job("a", owner="x")) == {"a": "update"}
    assert await shop.sync(job("a", owner="x", nice=0), file="other.toml") == {}
    managed = (await jobs.get(ADMIN, "a")).managed_by
    assert (managed.source, managed.file, managed.commit) == ("shop", "other.toml", "c2")
    await backend.do(DeleteSource(at=backend.clock.now(), name="shop"))
    assert (await jobs.patch(ADMIN, "a", {"owner": "y"})).managed_by is None
    versions = (await jobs.versions(ADMIN, JobRef(job="a"))).items
    assert [it.commit for it in versions] == [None, "c2", "c1"]
    assert versions[1].updated_by == "source:shop"


async def test_removed_job_is_orphaned_and_can_return_or_be_deleted(backend, shop, jobs):
    await shop.sync(A, B, C)
    assert await shop.sync(A) == {"b": "orphan", "c": "orphan"}
    assert await shop.sync(A, B) == {}
    assert await shop.states() == {"a": "synced", "b": "synced", "c": "orphaned"}
    await jobs.delete(ADMIN, "c")
    state = backend.replica.state
    assert {*MANAGED_JOBS.of(state)} == {*state.jobs}
    assert {*VERSION_COMMITS.of(state)} == {*state.jobs, *state.deleted_jobs}


async def test_deletions_over_the_limit_are_held(backend):
    shop = await SampleSource.add(backend, prune=True, prune_limit=1)
    await backend.job("manual")
    await shop.sync(A, B_AFTER_A, C, job("d"))
    assert await shop.sync(A, B_AFTER_A, C) == {"d": "delete"}
    assert (await shop.plan(C)).held == "2 jobs would be deleted, and the prune limit is 1"
    await shop.sync(C, allow_deletes=True)
    assert await shop.states() == {"c": "synced", "manual": None}


@pytest.mark.parametrize("prune", [False, True])
async def test_commit_without_jobs_is_held(backend, prune):
    shop = await SampleSource.add(backend, prune=prune)
    await shop.sync(A)
    assert (await shop.plan()).held == "no job is left in the source's path"
    assert await shop.sync(allow_deletes=True) == {"a": "delete" if prune else "orphan"}


@pytest.mark.parametrize("broken", [job("a", schedule="x"), {"script": "true"}])
async def test_invalid_definition_is_not_a_removal(shop, broken):
    await shop.sync(A)
    plan = (await shop.plan(broken)).plan
    assert (plan.can_apply, plan.items) == (False, [])


@pytest.mark.parametrize("claim", [A, job("a", owner="x"), job("b", renamed_from="a")])
async def test_only_a_manual_sync_takes_over_and_never_from_another_source(backend, shop, claim):
    created = await backend.job(**A)
    assert await shop.errors(claim) == ["job 'a' already exists, and no source manages it"]
    await shop.sync(claim, manual=True)
    assert [*MANAGED_JOBS.of(backend.replica.state)] == [created.id]
    other, name = await SampleSource.add(backend, "other"), claim["name"]
    for theirs in (claim, job("z", renamed_from=name)):
        assert await other.errors(theirs, manual=True) == [
            f"job {name!r} is managed by source shop, in file jobs/shop.toml"
        ]


async def test_applied_rename_ignores_a_new_job_with_the_old_name(backend, shop):
    await shop.sync(A)
    await shop.sync(job("b", renamed_from="a"))
    await backend.job("a")
    assert await shop.sync(job("b", renamed_from="a")) == {}


@pytest.mark.parametrize("ending", ["commit", "reset", "edit back", "same fix in git"])
async def test_drift_outlasts_other_commits_until_it_ends(shop, jobs, ending):
    await shop.sync(A)
    await jobs.patch(FIXER, "a", {"owner": "fix"})
    assert await shop.sync(A, B, file="moved.toml") == {"b": "create"}
    assert await shop.states() == {"a": "drifted", "b": "synced"}
    owner = {"commit": "new", "same fix in git": "fix"}.get(ending, "")
    if ending == "edit back":
        await jobs.patch(FIXER, "a", {"owner": ""})
    else:
        await shop.sync(job("a", owner=owner), B, reset=ending == "reset")
    a = await jobs.get(ADMIN, "a")
    assert (a.owner, a.managed_by.state, a.managed_by.override) == (owner, "synced", None)


async def test_drift_diff_outlasts_the_retained_versions(shop, jobs):
    await shop.sync(job("a", owner="git"))
    await jobs.pause(ADMIN, "a")
    for number in range(VERSIONS_KEPT + 1):
        a = await jobs.patch(FIXER, "a", {"owner": str(number)})
    assert [(it.field, it.before, it.after) for it in a.managed_by.diff] == [("owner", "git", "20")]


async def test_paused_counts_only_when_it_changes_in_the_file(shop, jobs):
    async def is_paused_after(**fields):
        await shop.sync(job("a", **fields), reset=True)
        return (await jobs.get(ADMIN, "a")).paused

    assert await is_paused_after(paused=True)
    assert not await is_paused_after()
    assert await is_paused_after(paused=True)
    await jobs.resume(ADMIN, "a")
    assert not await is_paused_after(paused=True, owner="x")
    assert (await jobs.patch(ADMIN, "a", {"paused": True})).managed_by.state == "synced"
    assert await is_paused_after(owner="x")
    assert await is_paused_after(owner="y")


async def test_auto_pause_is_no_drift(backend, shop, jobs):
    await shop.sync(job("a", pause_after_failures=1))
    run = await backend.run("a")
    await backend.launch(run.id)
    await backend.finish(run.id, "failed")
    a = await jobs.get(ADMIN, "a")
    assert (a.paused, a.managed_by.state) == (True, "synced")


async def test_overridden_rename_keeps_one_job_and_its_workflow(shop, jobs):
    await shop.sync(A, B_AFTER_A)
    renamed = await jobs.patch(FIXER, "a", {"name": "z"})
    assert await shop.states() == {"z": "drifted", "b": "drifted"}
    changed = B_AFTER_A | {"owner": "x"}
    assert await shop.sync(A, changed) == {"b": "update"}
    assert (await jobs.get(ADMIN, "b")).after[0].job == "z"
    assert await shop.states() == {"z": "drifted", "b": "drifted"}
    await shop.sync(job("a", owner="x"), changed, file="moved.toml")
    assert await shop.states() == {"a": "synced", "b": "synced"}
    assert (await jobs.get(ADMIN, "a")).id == renamed.id


@pytest.mark.parametrize("fields", [{}, {"renamed_from": "a"}])
async def test_repository_can_adopt_an_overridden_name(shop, jobs, fields):
    await shop.sync(A)
    await jobs.patch(FIXER, "a", {"name": "z"})
    assert await shop.sync(A | {"name": "z"} | fields) == {}
    assert await shop.states() == {"z": "synced"}


async def test_job_cannot_get_back_a_name_that_a_drifted_job_has(shop, jobs):
    await shop.sync(A, B)
    await jobs.patch(FIXER, "a", {"name": "z"})
    await jobs.patch(FIXER, "b", {"name": "a"})
    assert await shop.errors(job("a", owner="x"), B) == [
        "cannot rename 'z' to 'a', because both jobs exist"
    ]


async def test_overridden_deletion_lasts_until_the_job_changes(backend, shop, jobs):
    await shop.sync(A, B, C)
    for name in "abc":
        await jobs.delete(FIXER, name)
    assert await shop.sync(A, B, C) == {}
    assert (await jobs.list(ADMIN, JobsQuery(source=("shop",)))).total == 0
    assert await shop.sync(job("a", owner="x"), B) == {"a": "create"}
    assert await shop.sync(job("a", owner="x"), B, reset=True) == {"b": "create"}
    assert {*MANAGED_JOBS.of(backend.replica.state)} == {*backend.replica.state.jobs}


@pytest.mark.parametrize("meanwhile", ["override", "pause", "delete"])
@pytest.mark.parametrize("fields", [{}, {"nice": 1}])
async def test_sync_is_refused_if_its_job_changed_after_planning(shop, jobs, meanwhile, fields):
    await shop.sync(A)
    planned = await shop.plan(A | fields, B, file="moved.toml")
    if meanwhile == "override":
        await jobs.patch(FIXER, "a", {"owner": "x"})
    else:
        await getattr(jobs, meanwhile)(FIXER, "a")
    with pytest.raises(VersionChanged):
        await shop.apply(planned)
    assert "b" not in await shop.states()


async def test_source_has_only_its_grants(backend, jobs):
    shop = await SampleSource.add(backend, tags=("shop",), run_as=("app",), prune=True)
    as_root = job("root", **TEAM | {"user": "root"})
    await backend.job(**as_root)
    assert "not allowed to run a job as root" in (await shop.errors(as_root, manual=True))[0]
    assert "only for the tags shop" in (await shop.errors(A))[0]
    await shop.sync(A | TEAM, B | TEAM)
    await jobs.patch(FIXER, "a", {"tags": ["bank"], "name": "hidden"})
    assert "hidden" not in repr((await shop.plan(A | TEAM, B | TEAM)).plan)
    assert await shop.errors(A | TEAM, B | TEAM, reset=True) == [
        "job 'a' no longer has one of the tags of source shop"
    ]
    assert await shop.sync(B | TEAM) == {"a": "orphan"}


async def test_hidden_dependency_stays_as_drift_and_is_not_shown(backend, jobs):
    shop = await SampleSource.add(backend, tags=("shop",), run_as=("app",))
    await backend.job("hidden")
    await shop.sync(A | TEAM)
    await jobs.patch(FIXER, "a", {"after": [{"job": "hidden"}], "owner": "x"})
    await shop.sync(A | TEAM, reset=True)
    assert [it.field for it in (await jobs.get(ADMIN, "a")).managed_by.diff] == ["after"]
    seen = await jobs.get(PIPELINE, "a")
    assert (seen.managed_by.state, "hidden" in repr(seen)) == ("drifted", False)


async def test_plan_token_plans_only_sources_within_its_tags(backend):
    async def plan(caller, source, **more):
        body = DesiredJobs(jobs=(B | TEAM,), source=source, **more)
        return await backend.services.plans.plan(caller, PlanRequest(body=body))

    shop = await SampleSource.add(backend, tags=("shop",), run_as=("app",))
    await shop.sync(A | TEAM)
    await SampleSource.add(backend, "wider", tags=("shop", "bank"))
    await SampleSource.add(backend, "all")
    items = (await plan(PIPELINE, "shop")).items
    assert [(it.job, it.change) for it in items] == [("b", "create"), ("a", "orphan")]
    assert await shop.states() == {"a": "synced"}
    for name in ("wider", "all", "missing"):
        with pytest.raises(Forbidden, match="does not exist, or"):
            await plan(PIPELINE, name)
    with pytest.raises(NotFound):
        await plan(ADMIN, "missing")
    with pytest.raises(Invalid, match="cannot be combined"):
        await plan(ADMIN, "shop", prune=True)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [0, 1, 30])
async def test_state_is_true_after_random_commits_and_overrides(backend, jobs, seed):
    rng, names = random.Random(seed), "abcde"
    shop, state = await SampleSource.add(backend, prune=seed % 2 == 0), backend.replica.state
    repository = {}
    for _ in range(80):
        name, other = rng.sample(names, 2)
        fields = {"owner": rng.choice("xy"), "after": rng.choice([[], [{"job": other}]])}
        if rng.random() < 0.4:
            with suppress(Conflict, Invalid, NotFound):
                patch = rng.choice([fields, {"name": other}, None])
                await (jobs.patch(FIXER, name, patch) if patch else jobs.delete(FIXER, name))
        else:
            commit, renames = repository | {name: fields}, {}
            if rng.random() < 0.4 and commit.pop(other, None) and rng.random() < 0.5:
                renames[name] = other
            files = [job(it, **commit[it], renamed_from=renames.get(it, "")) for it in commit]
            planned = await shop.plan(*files, reset=rng.random() < 0.2, allow_deletes=True)
            if planned.plan.can_apply:
                await shop.apply(planned)
                repository = commit
        recorded = [
            it.definition or state.jobs[key].spec
            for key, it in MANAGED_JOBS.of(state).items()
            if not it.is_orphaned
        ]
        assert len(recorded) == len(repository)
        assert repository == {
            it.name: {"owner": it.owner, "after": [{"job": up} for up in it.upstream_jobs]}
            for it in recorded
        }
        assert all(
            MANAGED_JOBS.of(state)[it.id].definition != it.spec for it in state.jobs.values()
        )
