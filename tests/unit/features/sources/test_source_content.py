"""Commits are compared by their jobs, so an unrelated commit changes nothing and costs little."""

import itertools
import re
from unittest import mock

import pytest

from croncord.domain.notifications.text import text
from croncord.errors import Conflict
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.sources import planning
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

_numbers = itertools.count()


@pytest.fixture
async def shop(backend):
    async with notifying_source(backend) as source:
        yield source


@pytest.fixture
async def held(shop):
    """The ID of a held commit, which removes the jobs a and b."""
    shop.push(a="", b="")
    await shop.poll()
    commit = shop.push(a=None, b=None)
    assert (await shop.poll()).state == "held"
    return commit


def push_unrelated(shop):
    number = str(next(_numbers))
    return shop.repository.commit({"jobs/README.md": number, "src/package.json": number})


def push_comment(shop):
    return shop.push(report=f"# {next(_numbers)}")


def counting_reads():
    return mock.patch.object(planning, "parse_limited", wraps=planning.parse_limited)


@pytest.mark.full
@pytest.mark.parametrize(
    ("job", "manual", "state"),
    [("", False, "synced"), ("nice = 99", False, "failed"), ("", True, "behind")],
)
async def test_unrelated_commit_is_neither_read_nor_planned(backend, shop, job, manual, state):
    await shop.set(manual=manual)
    shop.push(load=job)
    await shop.poll()
    plans = mock.patch.object(backend.services.plans, "prepare", side_effect=AssertionError)
    with counting_reads() as reads, plans:
        for _ in range(2):
            head = push_unrelated(shop)
            shown = await shop.poll()
            assert (shown.state, shown.pending_commit or shown.commit) == (state, head)
            assert state == "synced" or head[:10] in shown.message
    assert reads.call_count == 0
    await check_idle(backend, shop)


@pytest.mark.full
async def test_change_of_a_script_file_or_of_the_place_of_a_job_is_applied(backend, shop):
    load = 'name = "load"\nscript_file = "../bin/load.sh"'
    shop.repository.commit({"jobs/load.toml": load})
    assert (await shop.poll()).state == "failed"
    for script in ("echo 1\n", "echo 2\n"):
        shop.repository.commit({"bin/load.sh": script})
        await shop.poll()
        assert backend.replica.state.job_named("load").spec.script == script
    shop.repository.commit({"jobs/load.toml": None, "jobs/moved.toml": load})
    assert (await shop.poll()).jobs[0].file == "jobs/moved.toml"


@pytest.mark.full
async def test_rollback_outlasts_unrelated_commits_and_its_end_is_notified(backend, shop):
    shop.push(bad="")
    await shop.poll()
    await shop.sync(commit=shop.first)
    for push in (push_unrelated, push_comment):
        push(shop)
        await other_member(backend).poll("shop")
        assert ((await shop.poll()).state, names(backend)) == ("pinned", ["report"])
    push_unrelated(shop)
    with counting_reads() as reads:
        await check_idle(backend, shop)
    assert (reads.call_count, kinds(backend)) == (1, [])  # by the other member
    shop.push(other="")
    shown = await shop.poll()
    assert (shown.state, names(backend)) == ("synced", ["bad", "other", "report"])
    (notice,) = notifications(backend)
    assert f"rollback to commit {shop.first[:10]} ended, because the jobs changed" in text(notice)
    assert shown.warnings[0].text == notice.detail


@pytest.mark.full
async def test_rollback_outlasts_a_broken_commit_and_ends_quietly_with_a_revert(backend, shop):
    shop.push(bad="")
    await shop.poll()
    await shop.sync(commit=shop.first)
    for more, state in (("nice = 99", "failed"), (None, "pinned")):
        shop.push(broken=more)
        assert ((await shop.poll()).state, names(backend)) == (state, ["report"])
    shop.push(bad=None)
    assert ((await shop.poll()).state, kinds(backend)) == ("synced", ["failure", "recovery"])


@pytest.mark.full
async def test_manual_sync_reports_that_it_ends_a_rollback(backend, shop):
    shop.push(bad="")
    await shop.sync(commit=shop.first)
    (note,) = (await shop.sync(OPERATOR)).plan.notes
    assert ("user:bob synced" in note, kinds(backend)) == (True, ["warning"])


@pytest.mark.full
async def test_same_error_is_notified_once(backend, shop):
    shop.push(broken="nice = 99")
    await shop.poll()
    for push in (push_unrelated, push_comment):
        push(shop)
        await shop.poll()
    push_unrelated(shop)
    await other_member(backend).poll("shop")
    assert kinds(backend) == ["failure"]
    shop.push(broken='timeout = "soon"')
    await shop.poll()
    assert kinds(backend) == ["failure", "failure"]


@pytest.mark.parametrize("is_polled", [False, True])
@pytest.mark.parametrize("option", ["commit", "expect_commit", None])
async def test_confirmation_outlasts_unrelated_commits(backend, shop, held, option, is_polled):
    head = push_unrelated(shop)
    if is_polled:
        await shop.poll()
    shown = (await shop.sync(allow_deletes=True, **({option: held} if option else {}))).source
    assert (shown.state, shown.commit, names(backend)) == ("synced", head, ["report"])
    assert kinds(backend) == ["failure", "recovery"]


@pytest.mark.full
@pytest.mark.parametrize("is_polled", [False, True])
async def test_confirming_an_earlier_held_commit_does_not_pin(backend, shop, held, is_polled):
    head = shop.push(newer="")
    if is_polled:
        await shop.poll()
    shown = (await shop.sync(commit=held, allow_deletes=True)).source
    assert (shown.state, shown.commit, names(backend)) == ("synced", head, ["newer", "report"])


@pytest.mark.full
async def test_confirmation_is_refused_after_a_later_commit_was_applied(backend, shop, held):
    shop.push(a="", b="")
    await shop.poll()
    with pytest.raises(Conflict, match="branch has moved"):
        await shop.sync(commit=held, allow_deletes=True)
    assert ((await shop.show()).state, len(names(backend))) == ("synced", 3)


@pytest.mark.full
async def test_confirmed_rollback_pins(backend, shop, held):
    await shop.sync(allow_deletes=True)
    shop.push(c="", d="")
    await shop.poll()
    with pytest.raises(Conflict) as refusal:
        await shop.sync(commit=held)
    assert f"--commit {held} --allow-deletes" in refusal.value.hint
    await shop.sync(commit=held, allow_deletes=True)
    assert ((await shop.poll()).state, names(backend)) == ("pinned", ["report"])


@pytest.mark.usefixtures("held")
async def test_operator_can_follow_the_hint_of_a_held_commit(shop):
    with pytest.raises(Conflict) as refusal:
        await shop.sync(OPERATOR)
    (commit,) = re.findall(r"--expect-commit (\w+) --allow-deletes", refusal.value.hint)
    assert (await shop.show(OPERATOR)).hint == refusal.value.hint
    assert (await shop.sync(OPERATOR, expect_commit=commit, allow_deletes=True)).plan.applied


async def test_new_secret_applies_a_failed_commit_after_unrelated_commits(backend, shop):
    shop.push(load='secrets = ["DB"]')
    await shop.poll()
    push_unrelated(shop)
    await shop.poll()
    await backend.secrets.put(ADMIN, SecretDefinition(secret="DB", body={"value": "long enough"}))
    push_unrelated(shop)
    assert (await shop.poll()).state == "synced"


@pytest.mark.full
@pytest.mark.parametrize("prune", [True, False])
async def test_failed_commit_applies_once_another_source_gives_up_the_job(backend, shop, prune):
    await shop.set(prune=prune)
    other = await GitSource(backend, "other").create()
    assert (await other.poll()).state == "failed"
    push_unrelated(other)
    await other.poll()
    shop.push(report=None, kept="")
    await shop.poll()
    assert (await other.poll()).state == "synced"
