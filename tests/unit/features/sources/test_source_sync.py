"""Syncing sources from real repositories: status, notifications, confirmation and races."""

import asyncio
from unittest import mock

import pytest
from git_source import GitSource
from sample_services import ADMIN, OPERATOR

from croncord.domain.auth.credentials import Grant
from croncord.domain.notifications.model import NotifySettings
from croncord.domain.notifications.text import headline, link_to
from croncord.errors import Conflict, Forbidden, Invalid, NotReady, VersionChanged
from croncord.features.notifications.alerts.active import cluster_alerts
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.sources import pending
from croncord.features.sources.sync import SourceSync
from croncord.service import Caller
from croncord.service.source_status import source_statuses
from croncord.state.notifications.channels import SetNotifySettings
from croncord.state.snapshot import decode_state, encode_state
from croncord.state.sources.managed_jobs import VERSION_COMMITS

BROKEN = 'schedule = "61 * * * *"'
DAILY = 'schedule = "@daily"'


@pytest.fixture
async def shop(office):
    chat = {"kind": "webhook", "url": "http://127.0.0.1:1/"}
    await office.notification_service.put_channel(ADMIN, ChannelDefinition(channel="c", body=chat))
    settings = NotifySettings(channels=("c",))
    await office.do(SetNotifySettings(at=office.clock.now(), settings=settings))
    source = await GitSource(office).create(prune=True, prune_limit=1)
    assert (await source.show()).state == "pending"
    assert (await source.poll()).state == "synced"
    yield source
    state = office.replica.state
    assert decode_state(encode_state(state)).digest() == state.digest()


def names(office):
    return [job.name for job in office.replica.state.jobs_by_name()]


def notices(office):
    return [it.notice for it in office.replica.state.deliveries.values()]


def kinds(office):
    return [it.kind.removeprefix("source_") for it in notices(office)]


def other_member(office):
    other = SourceSync(office.services)
    other.use_cache(office.path / "other")
    return other


async def check_idle(office, shop):
    """Check that a poll plans nothing, and that not even a new leader's poll writes."""
    index = office.replica.status().commit_index
    await shop.poll()
    with mock.patch.object(office.services.plans, "prepare_source", side_effect=AssertionError):
        await shop.poll()
    await other_member(office).poll("shop")
    assert office.replica.status().commit_index == index


async def test_commit_is_applied_as_one_audited_change(office, shop):
    entries = []
    office.replica.subscribe(lambda _i, _c, outcome: entries.extend(outcome.audit_entries))
    commit = shop.push(a='after = [{ job = "b" }]', b=DAILY, report=None)
    shown = (await shop.sync(OPERATOR)).source
    assert (shown.state, shown.commit, shown.job_count) == ("synced", commit, 2)
    assert [(it.action, it.by) for it in entries] == [
        ("source.sync", "user:bob"),
        *[("job.create", "source:shop")] * 2,
        ("job.delete", "source:shop"),
    ]
    assert {it.commit for (it,) in VERSION_COMMITS.of(office.replica.state).values()} == {commit}
    assert entries[0].detail == f"commit {commit}; 2 created, 0 updated, 1 deleted"
    await shop.sync()
    assert office.replica.status().commit_index == entries[0].index
    await check_idle(office, shop)


async def test_broken_commit_changes_nothing_and_is_notified_once(office, shop):
    broken = shop.push(good="", bad=BROKEN)
    shown = await shop.poll()
    assert (shown.state, shown.commit, shown.pending_commit) == ("failed", shop.first, broken)
    await check_idle(office, shop)
    await shop.set(every_seconds=5)
    with pytest.raises(Invalid, match=r"jobs/bad\.toml:3"):
        await shop.sync()
    (notice,) = notices(office)
    assert "jobs/bad.toml:3: bad: schedule" in notice.detail
    assert link_to("https://cron", notice) == "https://cron/sources/shop"
    assert [it.detail for it in cluster_alerts(office.replica.state, notice.at)] == [notice.detail]
    assert names(office) == ["report"]
    shop.push(bad="")
    assert (await shop.poll()).state == "synced"
    assert headline(notices(office)[1]) == "the git source shop recovered"
    assert not list(cluster_alerts(office.replica.state, notice.at))


async def test_commit_applies_once_its_secret_exists(office, shop):
    shop.push(load='secrets = ["DB"]')
    assert "jobs/load.toml:3" in (await shop.poll()).message
    await check_idle(office, shop)
    await office.secrets.put(ADMIN, SecretDefinition(secret="DB", body={"value": "long enough"}))
    assert (await shop.poll()).state == "synced"
    assert kinds(office) == ["failure", "recovery"]


async def test_second_failed_fetch_is_notified(office, shop):
    shop.repository.git("branch", "--move", "away")
    assert ((await shop.poll()).state, kinds(office)) == ("unreachable", [])
    with pytest.raises(Conflict, match="has no branch main"):
        await shop.sync()
    await check_idle(office, shop)
    shop.repository.git("branch", "--move", "main")
    assert ((await shop.poll()).state, kinds(office)) == ("synced", ["failure", "recovery"])


async def test_confirmation_covers_only_the_shown_commit(office, shop):
    shop.push(a="", b="", c="")
    await shop.poll()
    reviewed = shop.push(a=None, b=None)
    assert (await shop.poll()).state == "held"
    await check_idle(office, shop)
    shop.push(c=None)
    with pytest.raises(Conflict, match="3 jobs would be deleted"):
        await shop.sync(allow_deletes=True)
    with pytest.raises(Conflict, match="branch has moved"):
        await shop.sync(allow_deletes=True, expect_commit=reviewed)
    assert len(names(office)) == 4
    await shop.sync(allow_deletes=True)
    assert (names(office), kinds(office)) == (["report"], ["failure", "failure", "recovery"])


async def test_removal_of_the_last_file_is_held(office, shop):
    shop.push(report=None)
    shown = await shop.poll()
    assert shown.state == "held"
    assert "does not exist" in shown.message
    await shop.sync(allow_deletes=True)
    assert ((await shop.sync()).source.state, names(office)) == ("synced", [])


@pytest.mark.parametrize(
    ("path", "cause"), [("job", "does not exist"), ("docs", "contains no job")]
)
async def test_wrong_path_fails(office, path, cause):
    source = await GitSource(office).create(path=path)
    source.repository.commit({"docs/README": ""})
    shown = await source.poll()
    assert shown.state == "failed"
    assert cause in shown.message


async def test_changed_settings_apply_to_the_same_commit(office, shop):
    await shop.set()
    shop.push(report=None, other="")
    assert (await shop.poll()).orphaned_count == 1
    assert (await shop.set()).state == "synced"
    assert (await shop.set(prune=True)).state == "pending"
    await shop.poll()
    assert names(office) == ["other"]


async def test_manual_source_shows_its_plan(office, shop):
    await shop.set(manual=True)
    shop.repository.commit({"README": "no job changes"})
    assert (await shop.poll()).state == "synced"
    shop.push(report=DAILY)
    shown = await shop.poll()
    assert (shown.state, shown.plan.items[0].differences[0].field) == ("behind", "schedule")
    await check_idle(office, shop)
    assert ((await shop.sync()).source.state, kinds(office)) == ("synced", [])


async def test_shortened_plan_keeps_deletions(shop, monkeypatch):
    monkeypatch.setattr(pending, "_ITEMS_BYTES_MAX", 2000)
    await shop.set(manual=True, prune=True)
    shop.push(report=None, **{f"job{n}": "" for n in range(20)})
    plan = (await shop.poll()).plan
    assert (plan.items[0].change, len(plan.items)) == ("delete", 6)
    assert "20 to create, 1 to delete" in plan.notes[-1]


async def test_rollback_lasts_until_the_branch_moves(office, shop):
    head = shop.push(new="")
    await shop.poll()
    with pytest.raises(Forbidden):
        await shop.sync(OPERATOR, commit=shop.first)
    with pytest.raises(Conflict, match="has no commit"):
        await shop.sync(commit="1" * 40)
    assert (await shop.show()).state == "synced"
    await shop.sync(commit=shop.first)
    await check_idle(office, shop)
    await shop.set(every_seconds=5)
    shown = await shop.poll()
    assert (shown.state, shown.pending_commit, names(office)) == ("pinned", head, ["report"])
    shop.push(newer="")
    assert ((await shop.poll()).state, len(names(office))) == ("synced", 3)


async def test_only_a_manual_sync_takes_over_and_never_from_another_source(office, shop):
    await office.job("mine")
    shop.push(mine="")
    assert "no source manages it" in (await shop.poll()).message
    assert (await shop.sync()).source.job_count == 2
    other = await GitSource(office, "other").create()
    with pytest.raises(Invalid, match="managed by source shop"):
        await other.sync()


async def test_admin_syncs_with_the_grants_of_the_source(office):
    source = await GitSource(office).create(tags=("shop",), run_as=("deploy",))
    source.push(report='tags = ["shop"]\nuser = "root"')
    with pytest.raises(Invalid, match="source:shop is not allowed"):
        await source.sync()


async def test_drift_lasts_until_reset(office, shop):
    await office.services.jobs.patch(ADMIN.overriding("outage"), "report", {"script": "false"})
    assert (await shop.sync()).source.state == "drifted"
    await check_idle(office, shop)
    assert (await shop.sync(reset=True)).source.state == "synced"


@pytest.mark.parametrize("change", ["commit", "settings", "recreation"])
async def test_slow_sync_is_rejected_after_another_change(office, shop, change):
    commit = office.services.plans.commit

    async def overtaken(*arguments, **options):
        office.services.plans.commit = commit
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
    office.services.plans.commit = overtaken
    with pytest.raises(VersionChanged):
        await other_member(office).poll("shop")
    assert names(office) == ["report"]


async def test_commit_that_cannot_be_applied_yet_is_behind(office, shop):
    shop.push(new="")
    busy = mock.patch.object(office.services.plans, "commit", side_effect=NotReady("busy"))
    with busy, pytest.raises(NotReady):
        await shop.poll()
    assert (await shop.show()).state == "behind"
    assert (await shop.poll()).state == "synced"


async def test_concurrent_syncs_apply_once(office, shop):
    shop.push(report=DAILY)
    await asyncio.gather(shop.sync(), shop.sync(), shop.poll())
    assert office.replica.state.job_named("report").version == 2


async def test_deletion_releases_jobs_and_resolves_the_alert(office, shop):
    shop.push(report=BROKEN)
    await shop.poll()
    await shop.delete()
    await office.services.jobs.patch(ADMIN, "report", {"script": "false"})
    assert headline(notices(office)[1]) == "the git source shop was deleted"


async def test_failing_source_is_in_overview_and_metrics(office, shop, visitor):
    shop.push(report='"<b>" = 1')
    await shop.poll()
    await visitor.sign_in()
    page = await visitor.text("/")
    assert "1 git source needs attention" in page
    assert "report.toml:3: report: &lt;b&gt;" in page
    assert "Nothing needs attention" not in page
    await visitor.sign_in("viewer")
    assert "report.toml" not in await visitor.text("/")
    metrics = await visitor.text("/metrics")
    assert 'croncord_source_state{source="shop",state="failed"} 1' in metrics
    assert 'croncord_source_state{source="shop",state="synced"} 0' in metrics
    limited = Caller("user:tom", "viewer", "", grants=(Grant(tags=("other",)),))
    assert await source_statuses(office.replica.state, limited) == {}
