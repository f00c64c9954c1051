"""What a deleted job gets back when it is saved under its ID, and what is checked again."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain import deleted_job
from croncord.domain.auth.credentials import Grant
from croncord.errors import Forbidden, Invalid, VersionChanged
from croncord.operations.jobs import WhyQuery
from croncord.service import Caller
from croncord.service.jobs.saving import restorable_spec
from croncord.service.jobs.why import WhyService
from croncord.service.plans.commit import Save, commit_changes
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.tables import deleted_table
from tests.support.backend.managed_source import SampleSource, job
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import attention, secret
from tests.support.state.snapshots import through_snapshot

SHOP = Caller(
    "user:sam", "viewer", "", grants=(Grant(role="operator", tags=("shop",), run_as=("app",)),)
)
OF_SHOP = {"tags": ["shop"], "user": "app"}


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        yield backend


async def delete(backend, name, caller=ADMIN):
    job_id = backend.state.job_named(name).id
    await backend.services.jobs.delete(caller, name)
    return backend.state.deleted_jobs[job_id]


async def restore(backend, deleted, caller=ADMIN, **fields):
    spec = replace(restorable_spec(backend.state, deleted), **fields)
    services = backend.services
    change = Save(deleted.job.id, spec, 0)
    await commit_changes(services.state_client, services.patterns, caller, [change])
    backend.state.check()
    return backend.state.jobs[deleted.job.id]


async def test_versions_and_pause_return_without_a_new_version(backend):
    await backend.job("a")
    await backend.services.jobs.patch(ADMIN, "a", {"script": "echo 2\n"})
    await backend.services.jobs.pause(ADMIN, "a")
    before = backend.state.job_named("a")
    versions = backend.state.versions[before.id]
    deleted = await delete(backend, "a")
    assert through_snapshot(backend.state).digest() == backend.state.digest()
    after = await restore(backend, deleted)
    assert (after.version, after.spec, after.paused_by) == (2, before.spec, ADMIN.name)
    assert backend.state.versions[before.id] == versions
    assert not backend.state.deleted


@pytest.mark.parametrize("schedule", ["*/10 * * * *", "@every 10m"])
async def test_nothing_is_caught_up_and_the_rhythm_stays(backend, schedule):
    await backend.job("a", schedule=schedule)
    due = backend.state.job_named("a").next_due
    deleted = await delete(backend, "a")
    await backend.wait(3333)
    assert (await restore(backend, deleted)).next_due == due + timedelta(minutes=50)
    await backend.schedule()
    assert backend.runs("a") == []
    why = await backend.services.get(WhyService).explain(
        ADMIN, WhyQuery(job="a", at=due.isoformat())
    )
    assert why.kind == "deleted"


async def test_time_that_was_decided_early_is_not_due_again(backend):
    await backend.job("a", schedule="* * * * *")
    await backend.wait(59.9)
    (run,) = backend.runs("a")
    after = await restore(backend, await delete(backend, "a"))
    assert after.next_due == run.nominal_time + timedelta(minutes=1)


@pytest.mark.parametrize("ends", ["before", "while deleted"])
async def test_failure_is_open_again_and_a_success_closes_it(backend, ends):
    await backend.job("a", schedule="@manual")
    await backend.start("a")
    if ends == "before":
        await backend.end("a", "failed")
    deleted = await delete(backend, "a")
    if ends == "while deleted":
        await backend.end("a", "failed")
    assert not backend.state.failures
    after = await restore(backend, deleted)
    assert backend.state.last_state(after.id) == "failed"
    assert attention(backend.state, "a", backend.clock.now())
    await backend.start("a")
    await backend.end("a")
    assert not backend.state.failures


async def test_run_from_before_the_deletion_still_prevents_an_overlap(backend):
    await backend.job("a", schedule="* * * * *", overlap="skip")
    await backend.wait(60)
    await restore(backend, await delete(backend, "a"))
    await backend.wait(60)
    assert [str(it.state) for it in backend.runs("a")] == ["running", "skipped"]


async def test_dependency_follows_an_upstream_job_that_was_renamed_meanwhile(backend):
    await backend.job("load")
    await backend.job("a", after=[{"job": "load"}], **OF_SHOP)
    deleted = await delete(backend, "a", SHOP)
    await backend.services.jobs.patch(ADMIN, "load", {"name": "fetch"})
    assert (await restore(backend, deleted, SHOP)).spec.upstream_jobs == ["fetch"]


async def test_hidden_job_that_took_an_upstream_name_is_not_connected(backend):
    await backend.job("load", **OF_SHOP)
    await backend.job("a", after=[{"job": "load"}], **OF_SHOP)
    deleted = await delete(backend, "a", SHOP)
    await delete(backend, "load", SHOP)
    await backend.job("load", tags=["bank"])
    with pytest.raises(Invalid, match="does not exist, or you cannot access it"):
        await restore(backend, deleted, SHOP)


@pytest.mark.parametrize(("tags", "suspended"), [(["bank"], ()), (["other"], ("a",))])
async def test_suspended_dependency_resumes_unless_its_job_changed_teams(backend, tags, suspended):
    await backend.job("a", **OF_SHOP)
    await backend.job("next", after=[{"job": "a"}], tags=["bank"])
    deleted = await delete(backend, "a", SHOP)
    await backend.services.jobs.patch(ADMIN, "next", {"tags": tags})
    await restore(backend, deleted, SHOP)
    assert backend.state.job_named("next").rights.suspended == suspended


async def test_permissions_and_secrets_are_checked_again(backend):
    backend.state.secrets["KEY"] = secret("KEY")
    await backend.job("root", tags=["shop"], user="root")
    await backend.job("keyed", secrets=["KEY"])
    root, keyed = await delete(backend, "root"), await delete(backend, "keyed")
    del backend.state.secrets["KEY"]
    with pytest.raises(Forbidden):
        await restore(backend, root, SHOP)
    with pytest.raises(Forbidden):
        await restore(backend, keyed, SHOP, tags=("shop",), user="app", secrets=())
    with pytest.raises(Invalid, match="no secret is named 'KEY'"):
        await restore(backend, keyed)


async def test_undo_by_an_admin_lifts_no_restriction(backend):
    await backend.services.jobs.create(SHOP, job("a", tags=["shop", "bank"], user="app"))
    before = backend.state.job_named("a").rights
    assert before.foreign_tags == ("bank",)
    assert (await restore(backend, await delete(backend, "a"))).rights == before


async def test_second_restore_is_refused(backend):
    await backend.job("a")
    deleted = await delete(backend, "a")
    await restore(backend, deleted)
    with pytest.raises(VersionChanged):
        await restore(backend, deleted)


async def test_purge_leaves_nothing_and_expiry_waits_for_its_day(backend):
    await backend.job("a", script="echo only-copy\n")
    await backend.services.jobs.patch(ADMIN, "a", {"name": "b"})
    deleted = await delete(backend, "b")
    for early in (timedelta(seconds=1), timedelta(0)):
        assert deleted.job.id in backend.state.versions
        at = deleted.purge_at - early
        await backend.do(PurgeJobs(at=at, job_ids=(deleted.job.id,), only_expired=True))
    tables = backend.state.tables()
    assert [name for name, table in tables.items() if deleted.job.id in table] == []


@pytest.mark.parametrize(
    ("limit", "value"), [("DELETED_JOBS_MAX", 2), ("DELETED_SCRIPT_CHARACTERS_MAX", 14)]
)
async def test_earliest_deletions_are_purged_over_a_limit(backend, monkeypatch, limit, value):
    assert getattr(deleted_job, limit) > value
    monkeypatch.setattr(deleted_table, limit, value)
    for name in "abc":
        await backend.job(**job(name))
        await delete(backend, name)
    assert [it.job.name for it in backend.state.deleted_jobs.values()] == ["b", "c"]
    assert len(backend.state.versions) == 2


async def test_pruned_job_returns_as_an_orphan_that_is_not_pruned_again(backend):
    shop = await SampleSource.add(backend, prune=True)
    await shop.sync(job("a"), job("b"))
    await shop.sync(job("b"))
    await restore(backend, *backend.state.deleted_jobs.values())
    assert await shop.sync(job("b", owner="x")) == {"b": "update"}
    assert await shop.states() == {"a": "orphaned", "b": "synced"}
    await shop.sync(job("a"), job("b"))
    assert await shop.sync(job("b")) == {"a": "delete"}


async def test_undoing_an_overridden_deletion_ends_the_drift(backend):
    shop = await SampleSource.add(backend)
    await shop.sync(job("a"))
    await restore(backend, await delete(backend, "a", ADMIN.overriding("incident")))
    assert await shop.states() == {"a": "synced"}
