"""Committing many changes: permissions, staging, repetition, events and the audit log."""

import asyncio

import pytest

from croncord.domain.audit.entry import AuditFilter
from croncord.domain.auth.credentials import Grant
from croncord.domain.model import Dependency
from croncord.errors import Forbidden, Invalid, NotReady, TooLarge, VersionChanged
from croncord.operations.job_plans import CHANGES_MAX
from croncord.service import Caller
from croncord.service.events import sees_event
from croncord.service.idempotency import RepeatableRequest, repeatable
from croncord.service.plans import staging
from croncord.service.plans.commit import Delete, Save, commit_changes
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.plans.batch import ApplyJobs
from croncord.state.plans.staging import STAGED, StagePart
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN, VIEWER
from tests.support.builders import NOON, at
from tests.support.state.job_batches import spec
from tests.support.waiting import eventually

SHOP_GRANTS = (Grant(role="operator", tags=("shop",), run_as=("shop",)),)
SHOP = Caller("user:sam", "viewer", "", grants=SHOP_GRANTS)


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        yield backend


@pytest.fixture
def small_parts(monkeypatch):
    monkeypatch.setattr(staging, "PART_BYTES", 50)


def save(name, version=0, **fields):
    return Save(f"id-{name}", spec(name, **fields), version)


async def commit(backend, *changes, caller=ADMIN):
    services = backend.services
    return await commit_changes(services.state_client, services.patterns, caller, changes)


def before_first(backend, kind, interfere):
    """Await `interfere()` just before the next command of that kind is committed."""
    propose = backend.replica.propose

    async def delayed(command, **options):
        if isinstance(command, kind):
            backend.replica.propose = propose
            await interfere()
        return await propose(command, **options)

    backend.replica.propose = delayed


def put(backend, name, **fields):
    return backend.do(
        PutJob(at=NOON, job_id=f"id-{name}", spec=spec(name, **fields), next_due=None)
    )


async def test_each_job_gets_its_event_and_its_audit_entry(backend):
    await commit(backend, save("a"), save("b", tags=("shop",)))
    events = []
    backend.services.watch(events.append)
    await commit(backend, save("a", 1, owner="ada"), Delete("id-b", 1), save("c"))
    assert [(it["name"], it["change"], sees_event(backend.state, SHOP, it)) for it in events] == [
        ("a", "saved", False),
        ("b", "deleted", True),
        ("c", "saved", False),
    ]
    await backend.audit.flush()
    entries, cursor = backend.audit.page(AuditFilter(), limit=2)
    entries += backend.audit.page(AuditFilter(), limit=2, before=cursor)[0]
    assert [(it.action, it.subject, it.job_id, it.detail[:32]) for it in entries[1:]] == [
        ("job.delete", "job:b", "id-b", ""),
        ("job.edit", "job:a", "id-a", "version 2: owner (none) → ada"),
        ("job.apply", "cluster", "", "1 created, 1 updated, 1 deleted"),
    ]
    sequences = [it.chain.sequence async for it in backend.audit.scan() if it.chain]
    assert sequences == list(range(1, backend.state.audit_head.sequence + 1))
    assert backend.state.deleted["b"] == ("id-b",)


async def test_job_that_follows_a_rename_gets_an_audit_entry(backend):
    await commit(backend, save("a"), save("b", after=(Dependency(job="a"),)))
    await commit(backend, Save("id-a", spec("c"), 1))
    (entry,), _ = backend.audit.page(AuditFilter(subject="b"), limit=1)
    assert (entry.action, entry.detail) == ("job.edit", "version 2: an upstream job was renamed")


async def test_change_larger_than_one_command_is_staged(backend):
    counts = await commit(backend, *(save(f"j{n}", script="#" * 200_000) for n in range(25)))
    assert (counts["created"], len(backend.state.jobs), len(STAGED.of(backend.state))) == (
        25,
        25,
        0,
    )


@pytest.mark.usefixtures("small_parts")
@pytest.mark.parametrize("kind", [StagePart, ApplyJobs])
async def test_concurrent_edit_rejects_everything_and_leaves_no_parts(backend, kind):
    await commit(backend, save("a"))
    before_first(backend, kind, lambda: put(backend, "a", owner="bob"))
    with pytest.raises(VersionChanged, match="job 'a': "):
        await commit(backend, save("b"), save("a", 1, owner="ada"))
    assert [it.spec.owner for it in backend.state.jobs.values()] == ["bob"]
    assert not STAGED.of(backend.state)


async def test_concurrent_pause_is_kept(backend):
    await commit(backend, save("a"))
    pause = PauseJob(at=NOON, job_id="id-a", paused=True)
    before_first(backend, ApplyJobs, lambda: backend.do(pause))
    await commit(backend, Save("id-a", spec("a", owner="ada"), 1, keeps_paused=True))
    assert backend.state.jobs["id-a"].spec == spec("a", owner="ada", paused=True)


@pytest.mark.usefixtures("small_parts")
async def test_upstream_job_that_leaves_the_team_during_staging_is_denied(backend):
    await commit(backend, save("a", tags=("shop",)))
    before_first(backend, StagePart, lambda: put(backend, "a", tags=("bank",)))
    change = save("b", tags=("shop",), user="shop", after=(Dependency(job="a"),))
    with pytest.raises(Invalid, match="job 'b': after: job 'a' does not exist, or you cannot"):
        await commit(backend, change, caller=SHOP)


@pytest.mark.usefixtures("small_parts")
async def test_team_that_is_created_during_staging_counts(backend):
    downstream = save("b", tags=("shop",), after=(Dependency(job="a"),))
    await commit(backend, save("a", tags=("shop",)), downstream)
    before_first(backend, StagePart, lambda: backend.add_user("sam", "viewer", grants=SHOP_GRANTS))
    await commit(backend, save("a", 1, tags=("bank",)))
    assert backend.state.jobs["id-b"].rights.suspended == ("a",)


async def test_hidden_job_that_appears_at_the_last_moment_is_suspended_and_not_named(backend):
    await commit(backend, save("a", tags=("shop",)))
    before_first(backend, ApplyJobs, lambda: put(backend, "hidden", after=(Dependency(job="a"),)))
    await commit(backend, Delete("id-a", 1), caller=SHOP)
    assert backend.state.jobs["id-hidden"].rights.suspended == ("a",)


@pytest.mark.usefixtures("small_parts")
async def test_repeated_idempotency_key_does_not_apply_a_staged_change_again(backend):
    async def request():
        repeatable.set(RepeatableRequest("key"))
        return await commit(backend, save("a"))

    first = await asyncio.create_task(request())
    await backend.do(DeleteJob(at=NOON, job_id="id-a"))
    before = backend.state.digest()
    assert await asyncio.create_task(request()) == first
    assert backend.state.digest() == before


async def test_commit_succeeds_although_some_run_is_always_due(backend):
    await commit(backend, *(save(it, schedule="* * * * * *") for it in "ab"))
    await backend.clock.advance(3)

    async def fall_behind():
        backend.clock.step(3)
        await backend.schedule()
        backend.clock.step(3)

    before_first(backend, ApplyJobs, fall_behind)
    retimed = save("a", 1, schedule="* * * * * *", timezone="Asia/Tokyo")
    task = asyncio.create_task(commit(backend, retimed, Delete("id-b", 1)))
    await eventually(lambda: backend.clock._sleepers)
    await backend.schedule()
    await backend.clock.advance(0.05)
    assert await task == {"created": 0, "updated": 1, "deleted": 1}
    await backend.schedule()
    times = sorted(it.nominal_time for it in backend.runs("a"))
    assert times[:9] == [at(it) for it in range(1, 10)]


async def test_commit_gives_up_without_a_scheduler(backend):
    await commit(backend, save("a"))
    await backend.clock.advance(60)
    task = asyncio.create_task(commit(backend, Delete("id-a", 1)))
    await eventually(lambda: backend.clock._sleepers)
    await backend.clock.advance(16)
    with pytest.raises(NotReady, match="has not processed a due run of job 'a'"):
        await task


async def test_leader_discards_only_abandoned_parts(backend):
    for seconds in (-301, -299, 301):
        await backend.do(StagePart(at=at(seconds), part_id=str(seconds), data=b"x"))
    await staging.StagingCleaner(backend.replica, backend.clock).run_once()
    assert list(STAGED.of(backend.state)) == ["-299"]


async def test_role_and_limits_are_checked_before_anything_is_proposed(backend):
    index = backend.replica.status().applied_index
    with pytest.raises(Forbidden):
        await commit(backend, save("a"), caller=VIEWER)
    with pytest.raises(TooLarge, match=f"the limit is {CHANGES_MAX:,}"):
        await commit(backend, *[save("a")] * (CHANGES_MAX + 1))
    with pytest.raises(TooLarge, match="MiB in total"):
        await commit(backend, *[save("a", script="#" * 200_000)] * 90)
    assert backend.replica.status().applied_index == index


@pytest.mark.slow
async def test_thousand_jobs_that_run_every_second_are_retimed_by_one_delayed_command(backend):
    def changes(version, **fields):
        return [
            save(f"j{n}", version, schedule="* * * * * *", paused=True, **fields)
            for n in range(1000)
        ]

    await commit(backend, *changes(0))
    kinds = []
    backend.replica.subscribe(lambda _index, command, _outcome: kinds.append(type(command)))
    before_first(backend, ApplyJobs, lambda: backend.wait(4))
    await commit(backend, *changes(1, timezone="Asia/Tokyo"))
    await backend.wait(3)
    assert kinds.count(ApplyJobs) == 1
    for job in backend.state.jobs.values():
        times = sorted(it.nominal_time for it in backend.runs(job.name))
        assert times[:7] == [at(it) for it in range(1, 8)]
