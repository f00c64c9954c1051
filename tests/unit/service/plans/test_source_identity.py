"""One job stays one job through renames, reverts, removals and moves between sources."""

import pytest

from croncord.domain.deleted_job import KEPT_FOR
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.sources.managed_jobs import FORMER_NAMES, VERSION_COMMITS
from croncord.state.tables.job_versions import VERSIONS_KEPT
from tests.support.backend.managed_source import SampleSource, job
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

A, KEEP = job("a", schedule="0 2 * * *"), job("keep")
B = A | {"name": "b", "renamed_from": "a"}
EDITED = {"script": "echo edited\n"}


@pytest.fixture(params=[False, True], ids=["orphans", "prunes"])
async def shop(backend, request):
    """A source with the paused job `a`."""
    source = await SampleSource.add(backend, prune=request.param)
    await source.sync(A, KEEP)
    source.job_id = (await backend.services.jobs.pause(ADMIN, "a")).id
    return source


def paused_jobs(backend):
    """Return the names of all jobs but `keep`, each with its ID if it is paused."""
    jobs = backend.replica.state.jobs.values()
    return {it.name: it.spec.paused and it.id for it in jobs if it.name != "keep"}


@pytest.mark.parametrize(
    "commits",
    [
        pytest.param([B, A], id="revert of a rename"),
        pytest.param([B, A, B], id="revert of the revert"),
        pytest.param([B, A | EDITED], id="revert and edit"),
        pytest.param([B | EDITED, A], id="revert of a rename with an edit"),
        pytest.param(
            [B, B | {"name": "c", "renamed_from": "b"}, A], id="rollback over two renames"
        ),
        pytest.param([B | {"name": "c", "renamed_from": "b"}], id="two renames between polls"),
        pytest.param([None, A], id="file removed and restored"),
        pytest.param([None, A | EDITED], id="restored with an edit"),
        pytest.param([None, B | EDITED], id="restored with a rename"),
        pytest.param([B, None, A], id="renamed, removed and rolled back"),
    ],
)
async def test_job_keeps_its_id_and_pause(backend, shop, commits):
    for definition in commits:
        await shop.sync(KEEP, *filter(None, [definition]))
    assert paused_jobs(backend) == {commits[-1]["name"]: shop.job_id}
    assert set((await shop.states()).values()) == {"synced"}


async def test_former_name_outlasts_the_versions(backend, shop):
    await shop.sync(B, KEEP)
    for number in range(VERSIONS_KEPT):
        await shop.sync(B | {"owner": str(number)}, KEEP)
    await shop.sync(A, KEEP)
    assert paused_jobs(backend) == {"a": shop.job_id}


async def test_rename_that_only_versions_show_can_be_reverted(backend, shop):
    await shop.sync(B, KEEP)
    FORMER_NAMES.of(backend.replica.state).clear()
    await shop.sync(A, KEEP)
    assert paused_jobs(backend) == {"a": shop.job_id}


async def test_revert_renames_the_dependencies_of_other_jobs(backend, shop):
    await backend.job("next", after=[{"job": "a"}])
    for definition in (B, A):
        await shop.sync(definition, KEEP)
        assert backend.replica.state.job_named("next").spec.upstream_jobs == [definition["name"]]


@pytest.mark.parametrize(
    "definition",
    [
        pytest.param(A | {"name": "c"}, id="the same work"),
        pytest.param(A | {"name": "c"} | EDITED, id="only another script"),
        pytest.param(job("c", renamed_from="b"), id="a skipped rename and an edit"),
    ],
)
async def test_possible_rename_is_held_until_it_is_declared_or_confirmed(backend, shop, definition):
    planned = await shop.plan(definition, KEEP, manual=True)
    assert planned.held.startswith("job 'c' may be job 'a' under another name. If so, set renamed_")
    assert "set renamed_from to 'a'" in planned.plan.items[0].warnings[-1]
    assert not (await shop.plan(definition, KEEP, allow_deletes=True)).held
    await shop.sync(definition | {"renamed_from": "a"}, KEEP)
    assert paused_jobs(backend) == {"c": shop.job_id}


@pytest.mark.parametrize(
    "definition",
    [job("c"), job("c", schedule="0 3 * * *"), A | {"name": "c", "environment": {"SHOP": "2"}}],
)
async def test_replacing_a_job_with_a_different_one_is_not_held(backend, shop, definition):
    await shop.sync(definition, KEEP)
    assert backend.replica.state.job_named("c").id != shop.job_id


async def test_reused_name_is_a_new_job_and_its_rollback_is_held(backend, shop):
    await shop.sync(B, KEEP)
    await shop.sync(B, job("a", **EDITED), KEEP)
    assert paused_jobs(backend) == {"a": False, "b": shop.job_id}
    assert (await shop.plan(A, KEEP)).held.startswith("job 'a' may be job 'b' under another name")


async def test_left_over_renamed_from_never_takes_the_new_job_of_that_name(backend, shop):
    other = job("a", **EDITED)
    for commit in ([B], [B, other], [other], [B]):
        await shop.sync(*commit, KEEP)
    assert paused_jobs(backend)["b"] == shop.job_id


async def test_new_job_may_have_an_old_script_of_a_job_that_stays(shop):
    await shop.sync(A | EDITED, KEEP)
    await shop.sync(A | {"script": "echo again\n"}, A | {"name": "c"}, KEEP)


async def test_copy_of_a_hand_made_job_is_held_and_a_confirmation_warns(backend):
    created = await backend.job(**A)
    shop, copy = await SampleSource.add(backend), A | {"name": "b"}
    assert (await shop.plan(copy)).held.startswith("job 'b' may be job 'a', which no source")
    (item,) = (await shop.plan(copy, allow_deletes=True)).plan.items
    assert item.warnings == ["Job 'a' does the same work. Delete it if only one should run."]
    await shop.sync(B, manual=True)
    assert [(it.id, it.name) for it in backend.replica.state.jobs.values()] == [(created.id, "b")]


async def test_pause_action_outlasts_the_pause_in_the_file(backend):
    shop = await SampleSource.add(backend)
    await shop.sync(A | {"paused": True})
    paused = await backend.services.jobs.pause(ADMIN, "a")
    await shop.sync(A)
    assert paused_jobs(backend) == {"a": paused.id}


async def test_swapped_names_are_held(shop):
    assert (await shop.plan(A | {"name": "keep"}, KEEP | {"name": "a"})).held


@pytest.mark.parametrize("moved", [A, A | EDITED, B], ids=["as it is", "edited", "renamed"])
async def test_job_moves_once_its_source_has_dropped_it(backend, shop, moved):
    other = await SampleSource.add(backend, "other")
    assert await other.errors(moved, manual=True) == [
        "job 'a' is managed by source shop, in file jobs/shop.toml"
    ]
    await shop.sync(KEEP)
    await other.sync(moved)
    assert paused_jobs(backend) == {moved["name"]: shop.job_id}
    assert await shop.sync(KEEP) == {}
    assert (await backend.services.jobs.get(ADMIN, moved["name"])).managed_by.source == "other"


async def test_copy_of_a_rolled_back_version_in_another_source_is_held(backend, shop):
    for definition in (A | EDITED, A):
        await shop.sync(definition, KEEP)
    other = await SampleSource.add(backend, "other")
    planned = await other.plan(A | EDITED | {"name": "c"})
    assert planned.held.startswith("job 'c' may be job 'a' of source shop")


async def test_unknown_former_name_is_held_while_the_repository_has_other_jobs(backend, shop):
    other = await SampleSource.add(backend, "other")
    await other.sync(job("c", renamed_from="left-over"))
    planned = await other.plan(job("c"), job("e", renamed_from="d"))
    assert planned.held.startswith("job 'e' is renamed from 'd', a name that no job has had")


async def test_sources_that_swap_jobs_need_one_takeover(backend, shop):
    other = await SampleSource.add(backend, "other")
    await other.sync(job("c"))
    assert await shop.errors(job("c"), KEEP)
    assert "--take-over" in (await other.plan(A)).plan.errors[0].hint
    await other.sync(A, manual=True, take_over=True)
    await shop.sync(job("c"), KEEP)
    assert paused_jobs(backend) == {"a": shop.job_id, "c": False}
    assert set((await shop.states()).values()) == {"synced"}


async def test_other_teams_removed_job_continues_only_on_request(backend, shop):
    await shop.sync(A | {"tags": ["shop"]}, KEEP)
    await shop.sync(KEEP)
    other = await SampleSource.add(backend, "other")
    planned = await other.plan(job("a", **EDITED), manual=True)
    assert "--take-over" in repr(planned.plan)
    assert planned.held or planned.plan.errors
    await other.sync(job("a", **EDITED), manual=True, take_over=True)
    assert paused_jobs(backend) == {"a": shop.job_id}


async def test_hidden_deleted_job_is_neither_restored_nor_named(backend):
    bank = await SampleSource.add(backend, "bank", prune=True)
    await bank.sync(A | {"tags": ["bank"]}, KEEP)
    await bank.sync(KEEP)
    shop = await SampleSource.add(backend, tags=("shop",))
    planned = await shop.plan(A | {"tags": ["shop"]})
    await shop.apply(planned)
    assert "bank" not in repr(planned.plan)
    assert len(backend.replica.state.deleted_jobs) == 1


@pytest.mark.parametrize("theirs", [{"tags": ["shop"]}, {"user": "app"}, {"owner": "shop"}])
async def test_plain_sync_never_overwrites_another_teams_job(backend, theirs):
    created = await backend.job("cleanup", **theirs)
    ops, unrelated = await SampleSource.add(backend, run_as=("*",)), job("cleanup", **EDITED)
    (error,) = (await ops.plan(unrelated, manual=True)).plan.errors
    assert "--take-over" in error.hint
    assert not (await ops.plan(unrelated | theirs, manual=True)).plan.errors
    await ops.sync(unrelated, manual=True, take_over=True)
    assert backend.replica.state.job_named("cleanup").id == created.id


async def test_jobs_without_a_script_are_the_same_only_with_the_same_container(backend):
    theirs = {"script": "", "container": {"image": "shop"}}
    await backend.job("cleanup", owner="shop", **theirs)
    ops, unrelated = await SampleSource.add(backend), theirs | {"container": {"image": "ops"}}
    (error,) = (await ops.plan(job("cleanup", **unrelated), manual=True)).plan.errors
    assert "--take-over" in error.hint
    assert not (await ops.plan(job("cleanup", **theirs), manual=True)).plan.errors


async def test_revert_of_a_pause_in_the_file_keeps_a_users_pause(backend, shop):
    await shop.sync(A | {"paused": True}, KEEP)
    planned = await shop.plan(A, KEEP)
    await shop.apply(planned)
    assert f"stays paused, because {ADMIN.name} paused it" in planned.plan.items[0].warnings[0]
    assert paused_jobs(backend) == {"a": shop.job_id}


async def test_restored_versions_keep_their_commits(backend):
    shop = await SampleSource.add(backend, prune=True)
    for commit in ([A], [], [A | EDITED]):
        await shop.sync(*commit, KEEP)
    state = backend.replica.state
    commits = VERSION_COMMITS.of(state)[state.job_named("a").id]
    assert [(it.version, it.commit) for it in commits] == [(1, "c1"), (2, "c3")]


async def test_job_deleted_with_an_override_returns_with_its_id(backend, shop):
    await backend.services.jobs.delete(ADMIN.overriding("incident"), "a")
    await shop.sync(A, KEEP, reset=True)
    assert paused_jobs(backend) == {"a": shop.job_id}


async def test_purged_job_returns_as_a_new_one(backend, shop):
    await backend.services.jobs.delete(ADMIN.overriding("incident"), "a")
    at = backend.clock.now() + KEPT_FOR
    await backend.do(PurgeJobs(at=at, job_ids=(shop.job_id,), only_expired=True))
    await shop.sync(A, KEEP, reset=True)
    assert paused_jobs(backend) == {"a": False}
