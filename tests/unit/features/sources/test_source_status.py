"""What a source's status says, and to whom."""

from unittest import mock

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Forbidden, Invalid
from croncord.features.sources.git import GitCache, GitError
from croncord.operations import ReadInput
from croncord.operations.jobs import JobsQuery
from croncord.service import Caller
from croncord.service.events import sees_event
from croncord.state.sources.commands import source_event
from croncord.state.sources.table import SOURCES
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.backend.source_checks import kinds, names, notifications, notifying_source

pytestmark = pytest.mark.heavy

OF_TEAM = 'tags = ["a"]\nuser = "nobody"'
OVERRIDING = ADMIN.overriding("outage")


def member(tag, role="operator"):
    return Caller("user:tom", "viewer", "", grants=(Grant(role=role, tags=(tag,)),))


@pytest.fixture
async def shop(backend):
    async with notifying_source(backend) as source:
        yield source


def warnings(shown):
    return [(it.job, it.text) for it in shown.warnings]


@pytest.mark.full
async def test_warning_about_a_definition_lasts_as_long_as_its_cause(backend, shop):
    expected = [("load", "Upstream job 'extrcat' does not exist yet.")]
    shop.push(load='after = ["extrcat"]')
    assert warnings(await shop.poll()) == expected
    shop.repository.commit({"README": ""})
    assert warnings(await shop.poll()) == expected
    shop.push(load='after = ["extrcat"]\nowner = "ops"')
    assert warnings(await shop.poll()) == expected
    await backend.job("extrcat")
    assert warnings(await shop.show()) == []


@pytest.mark.full
async def test_warning_about_a_script_is_shown_but_not_replicated(backend, shop):
    shop.push(load='environment = { PATH = "$PATH:/opt/bin" }')
    ((job, text),) = warnings(await shop.poll())
    assert (job, "not expanded" in text) == ("load", True)
    shop.push(load='environment = { PATH = "$PATH:/srv/bin" }')
    assert warnings(await shop.poll()) == [(job, text)]
    assert "not expanded" not in repr(SOURCES.of(backend.replica.state)["shop"])
    shop.push(load='environment = { PATH = "$PATH:/bin" }', bad='secrets = ["MISSING"]')
    assert "load" in [it.job for it in (await shop.poll()).plan.items]
    assert "not expanded" not in repr(SOURCES.of(backend.replica.state)["shop"])


@pytest.mark.full
async def test_discarded_override_is_notified_and_shown_until_the_next_change(backend, shop):
    await backend.services.jobs.patch(OVERRIDING, "report", {"script": "false"})
    shop.push(report='owner = "ops"')
    await shop.poll()
    await shop.sync()
    ((job, text),) = warnings(await shop.show())
    assert (job, "override" in text, kinds(backend)) == ("report", True, ["warning"])
    assert f"override of job 'report' by {ADMIN.name} (outage)" in notifications(backend)[0].detail
    shop.push(other="")
    assert warnings(await shop.poll()) == []


async def test_undone_deletion_is_notified(backend, shop):
    await backend.services.jobs.delete(OVERRIDING, "report")
    shop.push(report='owner = "ops"')
    await shop.poll()
    assert (names(backend), kinds(backend)) == (["report"], ["warning"])


async def test_override_that_is_committed_or_reset_is_not_notified(backend, shop):
    await backend.services.jobs.patch(OVERRIDING, "report", {"owner": "ops"})
    shop.push(report='owner = "ops"\nnice = 1')
    assert (await shop.poll()).state == "synced"
    await backend.services.jobs.patch(OVERRIDING, "report", {"owner": "dev"})
    assert ((await shop.sync(reset=True)).source.state, kinds(backend)) == ("synced", [])


async def test_team_sees_its_failed_source_and_no_other(backend, shop):
    team = GitSource(backend, "team")
    team.push(load=OF_TEAM, moved=OF_TEAM)
    await team.set(tags=("a",), run_as=("nobody",))
    await team.poll()
    await backend.services.jobs.patch(OVERRIDING, "moved", {"tags": ["b"], "name": "hidden"})
    team.push(broken="nice = 99")
    await team.poll()
    shown = await team.show(member("a"))
    assert (shown.state, [it.name for it in shown.jobs]) == ("failed", ["load"])
    assert "hidden" not in repr(shown)
    listed = await team.service.list_sources(member("a"), ReadInput())
    assert [it.name for it in listed.items] == ["team"]
    for caller, message in ((member("a"), shown.message), (member("a", "viewer"), "")):
        (job,) = (await backend.services.jobs.list(caller, JobsQuery())).items
        assert (job.managed_by.source_state, job.managed_by.source_message) == ("failed", message)
    state = backend.replica.state
    assert sees_event(state, member("a"), source_event("team", "status"))
    for source, caller in ((shop, member("a")), (team, member("b")), (team, member("a", "viewer"))):
        assert not sees_event(state, caller, source_event(source.name, "status"))
        with pytest.raises(Forbidden):
            await source.show(caller)


async def test_hint_names_no_command_that_the_team_cannot_run(backend):
    team = GitSource(backend)
    team.push(load=OF_TEAM)
    await team.set(tags=("a",), run_as=("nobody",), manual=True)
    assert "source sync" in (await team.poll()).hint
    assert (await team.show(member("a"))).hint == "Ask an admin to sync the source."


async def test_narrowing_the_tags_drops_the_warnings_about_other_jobs(backend, shop):
    await backend.services.jobs.patch(OVERRIDING, "report", {"script": "false"})
    shop.push(report='owner = "ops"')
    assert (await shop.poll()).warnings
    await shop.set(tags=("a",))
    assert "report" not in repr(await shop.show(member("a")))


async def test_only_admins_see_the_user_name_in_the_url(backend):
    source = GitSource(backend)
    await source.set(repository="https://t0ken@127.0.0.1:1/shop.git", password="x-oauth-basic")
    error = GitError("no password for 'https://t0ken@127.0.0.1:1'", "")
    with mock.patch.object(GitCache, "fetch", side_effect=error):
        assert "t0ken" in (await source.poll()).repository
    assert "t0ken" not in repr(await source.show(OPERATOR))


@pytest.mark.full
async def test_narrowed_grant_is_checked_against_unchanged_jobs(backend, shop):
    await shop.set(run_as=("*",))
    shop.push(report='tags = ["a"]\nuser = "root"')
    await shop.poll()
    await shop.set(tags=("a",), run_as=("nobody",))
    shown = await shop.poll()
    assert (shown.state, "not allowed to run a job as root" in shown.message) == ("failed", True)
    shop.push(report=OF_TEAM)
    assert (await shop.poll()).state == "synced"
    assert backend.replica.state.job_named("report").spec.user == "nobody"


async def test_fetch_error_follows_the_cause(backend, shop):
    for cause in ("HTTP 503", "HTTP 503", "HTTP 503", "the token was rejected"):
        with mock.patch.object(GitCache, "fetch", side_effect=GitError(cause, "")):
            assert cause in (await shop.poll()).message
    assert kinds(backend) == ["failure"]


@pytest.mark.parametrize("change", ['approver = "admin"\nnice = 1', None])
async def test_only_an_admins_sync_changes_a_job_that_admins_approve(shop, change):
    shop.push(payroll='approver = "admin"')
    await shop.poll()
    shop.push(payroll=change)
    (error,) = (await shop.poll()).plan.errors
    assert error.hint == "An admin can apply the commit with `croncord source sync shop`."
    with pytest.raises(Invalid, match="only an admin"):
        await shop.sync(OPERATOR)
    assert (await shop.sync()).source.state == "synced"


async def test_takeover_is_for_admins_and_audited(backend, shop):
    entries = []
    backend.replica.subscribe(lambda _i, _c, outcome: entries.extend(outcome.audit_entries))
    shop.push(new="")
    with pytest.raises(Forbidden):
        await shop.sync(OPERATOR, take_over=True)
    await shop.sync(take_over=True)
    assert entries[0].detail.endswith("; takeover allowed")
