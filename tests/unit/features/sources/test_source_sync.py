"""Syncing sources from real repositories: status, notifications, confirmation and races."""

import asyncio
from unittest import mock

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.notifications.text import headline, link_to
from croncord.errors import Conflict, Forbidden, Invalid, NotReady, VersionChanged
from croncord.features.notifications.alerts.active import cluster_alerts
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.sources import pending
from croncord.service import Caller
from croncord.service.source_status import source_statuses
from croncord.state.sources.managed_jobs import VERSION_COMMITS
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.backend.source_checks import (
    check_idle,
    kinds,
    names,
    notifications,
    notifying_source,
    other_member,
)

pytestmark = pytest.mark.heavy

BROKEN = 'schedule = "61 * * * *"'
DAILY = 'schedule = "@daily"'


@pytest.fixture
async def shop(backend):
    async with notifying_source(backend) as source:
        yield source


async def test_commit_is_applied_as_one_audited_change(backend, shop):
    entries = []
    backend.replica.subscribe(lambda _i, _c, outcome: entries.extend(outcome.audit_entries))
    commit = shop.push(a='after = [{ job = "b" }]', b=DAILY, report=None)
    shown = (await shop.sync(OPERATOR)).source
    assert (shown.state, shown.commit, shown.job_count) == ("synced", commit, 2)
    assert [(it.action, it.by) for it in entries] == [
        ("source.sync", "user:bob"),
        *[("job.create", "source:shop")] * 2,
        ("job.delete", "source:shop"),
    ]
    assert {it.commit for (it,) in VERSION_COMMITS.of(backend.replica.state).values()} == {
        shop.first,
        commit,
    }
    assert entries[0].detail == f"commit {commit}; 2 created, 0 updated, 1 deleted"
    await shop.sync()
    assert backend.replica.status().commit_index == entries[0].index
    await check_idle(backend, shop)


@pytest.mark.full
async def test_broken_commit_changes_nothing_and_is_notified_once(backend, shop):
    broken = shop.push(good="", bad=BROKEN)
    shown = await shop.poll()
    assert (shown.state, shown.commit, shown.pending_commit) == ("failed", shop.first, broken)
    await check_idle(backend, shop)
    await shop.set(every_seconds=5)
    with pytest.raises(Invalid, match=r"jobs/bad\.toml:3"):
        await shop.sync()
    (notice,) = notifications(backend)
    assert "jobs/bad.toml:3: bad: schedule" in notice.detail
    assert link_to("https://cron", notice) == "https://cron/sources/shop"
    assert [it.detail for it in cluster_alerts(backend.replica.state, notice.at)] == [notice.detail]
    assert names(backend) == ["report"]
    shop.push(bad="")
    assert (await shop.poll()).state == "synced"
    assert headline(notifications(backend)[1]) == "the git source shop recovered"
    assert not list(cluster_alerts(backend.replica.state, notice.at))


async def test_commit_applies_once_its_secret_exists(backend, shop):
    shop.push(load='secrets = ["DB"]')
    assert "jobs/load.toml:3" in (await shop.poll()).message
    await check_idle(backend, shop)
    await backend.secrets.put(ADMIN, SecretDefinition(secret="DB", body={"value": "long enough"}))
    assert (await shop.poll()).state == "synced"
    assert kinds(backend) == ["failure", "recovery"]


async def test_second_failed_fetch_is_notified(backend, shop):
    shop.repository.git("branch", "--move", "away")
    assert ((await shop.poll()).state, kinds(backend)) == ("unreachable", [])
    with pytest.raises(Conflict, match="has no branch main"):
        await shop.sync()
    await check_idle(backend, shop)
    shop.repository.git("branch", "--move", "main")
    assert ((await shop.poll()).state, kinds(backend)) == ("synced", ["failure", "recovery"])


@pytest.mark.full
async def test_confirmation_covers_only_the_shown_commit(backend, shop):
    shop.push(a="", b="", c="")
    await shop.poll()
    reviewed = shop.push(a=None, b=None)
    assert (await shop.poll()).state == "held"
    await check_idle(backend, shop)
    shop.push(c=None)
    with pytest.raises(Conflict, match="3 jobs would be deleted"):
        await shop.sync(allow_deletes=True)
    with pytest.raises(Conflict, match="branch has moved"):
        await shop.sync(allow_deletes=True, expect_commit=reviewed)
    assert len(names(backend)) == 4
    await shop.sync(allow_deletes=True)
    assert (names(backend), kinds(backend)) == (["report"], ["failure", "failure", "recovery"])


@pytest.mark.full
async def test_removal_of_the_last_file_is_held(backend, shop):
    shop.push(report=None)
    shown = await shop.poll()
    assert shown.state == "held"
    assert "does not exist" in shown.message
    await shop.sync(allow_deletes=True)
    assert ((await shop.sync()).source.state, names(backend)) == ("synced", [])


@pytest.mark.parametrize(
    ("path", "cause"), [("job", "does not exist"), ("docs", "contains no job")]
)
async def test_wrong_path_fails(backend, path, cause):
    source = await GitSource(backend).create(path=path)
    source.repository.commit({"docs/README": ""})
    shown = await source.poll()
    assert shown.state == "failed"
    assert cause in shown.message


async def test_changed_settings_apply_to_the_same_commit(backend, shop):
    await shop.set()
    shop.push(report=None, other="")
    assert (await shop.poll()).orphaned_count == 1
    assert (await shop.set()).state == "synced"
    assert (await shop.set(prune=True)).state == "pending"
    await shop.poll()
    assert names(backend) == ["other"]


@pytest.mark.full
async def test_manual_source_shows_its_plan(backend, shop):
    await shop.set(manual=True)
    shop.repository.commit({"README": "no job changes"})
    assert (await shop.poll()).state == "synced"
    shop.push(report=DAILY)
    shown = await shop.poll()
    assert (shown.state, shown.plan.items[0].differences[0].field) == ("behind", "schedule")
    await check_idle(backend, shop)
    assert ((await shop.sync()).source.state, kinds(backend)) == ("synced", [])


async def test_shortened_plan_keeps_deletions(shop, monkeypatch):
    monkeypatch.setattr(pending, "_ITEMS_BYTES_MAX", 2000)
    await shop.set(manual=True, prune=True)
    shop.push(report=None, **{f"job{n}": "" for n in range(20)})
    plan = (await shop.poll()).plan
    assert (plan.items[0].change, len(plan.items)) == ("delete", 5)
    assert "20 to create, 1 to delete" in plan.notes[-1]


@pytest.mark.full
async def test_rollback_lasts_until_the_jobs_change(backend, shop):
    head = shop.push(new="")
    await shop.poll()
    with pytest.raises(Forbidden):
        await shop.sync(OPERATOR, commit=shop.first)
    with pytest.raises(Conflict, match="has no commit"):
        await shop.sync(commit="1" * 40)
    assert (await shop.show()).state == "synced"
    await shop.sync(commit=shop.first)
    await check_idle(backend, shop)
    await shop.set(every_seconds=5)
    shown = await shop.poll()
    assert (shown.state, shown.pending_commit, names(backend)) == ("pinned", head, ["report"])
    shop.push(newer="")
    assert ((await shop.poll()).state, len(names(backend))) == ("synced", 3)


@pytest.mark.full
async def test_only_a_manual_sync_takes_over_and_never_from_another_source(backend, shop):
    await backend.job("mine")
    shop.push(mine="")
    assert "no source manages it" in (await shop.poll()).message
    assert (await shop.sync()).source.job_count == 2
    other = await GitSource(backend, "other").create()
    with pytest.raises(Invalid, match="managed by source shop"):
        await other.sync()


async def test_admin_syncs_with_the_grants_of_the_source(backend):
    source = await GitSource(backend).create(tags=("shop",), run_as=("deploy",))
    source.push(report='tags = ["shop"]\nuser = "root"')
    with pytest.raises(Invalid, match="source:shop is not allowed"):
        await source.sync()


async def test_drift_lasts_until_reset(backend, shop):
    await backend.services.jobs.patch(ADMIN.overriding("outage"), "report", {"script": "false"})
    assert (await shop.sync()).source.state == "drifted"
    await check_idle(backend, shop)
    assert (await shop.sync(reset=True)).source.state == "synced"


@pytest.mark.parametrize("change", ["commit", "settings", "recreation"])
async def test_slow_sync_is_rejected_after_another_change(backend, shop, change):
    commit = backend.services.plans.commit

    async def overtaken(*arguments, **options):
        backend.services.plans.commit = commit
        if change == "commit":
            shop.push(slow=None)
            await shop.poll()
        elif change == "settings":
            await shop.set(manual=True)
        else:
            await shop.delete()
            await shop.set()
            await shop.set(manual=True)
        await commit(*arguments, **options)

    shop.push(slow="")
    backend.services.plans.commit = overtaken
    with pytest.raises(VersionChanged):
        await other_member(backend).poll("shop")
    assert names(backend) == ["report"]


async def test_commit_that_cannot_be_applied_yet_is_behind(backend, shop):
    shop.push(new="")
    busy = mock.patch.object(backend.services.plans, "commit", side_effect=NotReady("busy"))
    with busy, pytest.raises(NotReady):
        await shop.poll()
    assert (await shop.show()).state == "behind"
    assert (await shop.poll()).state == "synced"


async def test_concurrent_syncs_apply_once(backend, shop):
    shop.push(report=DAILY)
    await asyncio.gather(shop.sync(), shop.sync(), shop.poll())
    assert backend.replica.state.job_named("report").version == 2


async def test_deletion_releases_jobs_and_resolves_the_alert(backend, shop):
    shop.push(report=BROKEN)
    await shop.poll()
    await shop.delete()
    await backend.services.jobs.patch(ADMIN, "report", {"script": "false"})
    assert headline(notifications(backend)[1]) == "the git source shop was deleted"


@pytest.mark.full
async def test_failing_source_is_in_overview_and_metrics(backend, shop, page_client):
    shop.push(report='"<b>" = 1')
    await shop.poll()
    await page_client.sign_in()
    page = await page_client.text("/")
    assert "The git source shop cannot be synced" in page
    assert "report.toml:3: report: &lt;b&gt;" in page
    assert "No problems" not in page
    await page_client.sign_in("viewer")
    assert "report.toml" not in await page_client.text("/")
    metrics = await page_client.text("/metrics")
    assert 'croncord_source_state{source="shop",state="failed"} 1' in metrics
    assert 'croncord_source_state{source="shop",state="synced"} 0' in metrics
    limited = Caller("user:tom", "viewer", "", grants=(Grant(tags=("other",)),))
    assert await source_statuses(backend.replica.state, limited) == {}
