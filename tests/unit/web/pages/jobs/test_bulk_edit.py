"""Bulk edit: the form, the preview, and what applying it saves."""

import html
import re

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.notifications.model import Channel
from croncord.errors import OutcomeUnknown
from croncord.operations import bulk_edit as ops
from croncord.service import Caller
from croncord.service.plans.bulk_edit import BulkEditService
from croncord.state.notifications.channels import PutChannel
from tests.support.backend.leaderless_replica import NO_LEADER, Cut
from tests.support.backend.services import ADMIN, Backend
from tests.support.web.page_client import check_html, on_one_line, open_pages

pytestmark = pytest.mark.heavy


@pytest.fixture
async def backend(tmp_path):
    backend = await Backend.open(tmp_path, replica=Cut("n1"))
    retries = {"count": 1, "delay_seconds": 7}
    await backend.job("a", tags=["prod", "old"], owner="ann", retries=retries, schedule="0 3 * * *")
    await backend.job("b", tags=["prod"], timeout_seconds=60, target={"every_node": True})
    await backend.job("c", tags=["prod"], timeout_seconds=600, after=[{"job": "a"}])
    await backend.job("d", tags=["test"])
    yield backend
    await backend.close()


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        yield page_client


async def post(page_client, fields, status):
    response = await page_client.post("/jobs/bulk/edit", fields)
    page = await response.text()
    assert response.status == status
    check_html(page)
    return on_one_line(page)


async def preview(page_client, status=200, **fields):
    return await post(
        page_client, {"all": "1", "filter.q": "tag:prod", "step": "preview", **fields}, status
    )


async def press(page_client, page, step, status=200):
    form = page[page.index('action="/jobs/bulk/edit"') :]
    hidden = re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', form)
    return await post(
        page_client, {k: html.unescape(v) for k, v in hidden} | {"step": step}, status
    )


def rows(page):
    return {
        name: html.unescape(re.sub("<.*?>", "", result))
        for result, names in re.findall("<tr><td>(.*?)</td><td>(.*?)</td>", page)
        for name in re.findall("<li>(.*?)</li>", names)
    }


def spec(backend, name):
    return backend.replica.state.job_named(name).spec


def timeouts(backend):
    return {job.name: job.spec.timeout_seconds for job in backend.replica.state.jobs.values()}


async def test_applying_changes_exactly_the_previewed_jobs_once(page_client, backend):
    page = await preview(page_client, timeout_seconds="10m")
    assert rows(page) == {
        "a": "Timeout: none → 10 min",
        "b": "Timeout: 1 min → 10 min",
        "c": "Already has these values",
    }
    assert "This change is not atomic" not in page
    assert timeouts(backend) == {"a": None, "b": 60, "c": 600, "d": None}
    assert 'value="10m"' in await press(page_client, page, "")
    await backend.job("late", tags=["prod"])
    assert "2 jobs were changed</h1>" in await press(page_client, page, "apply")
    assert timeouts(backend) == {"a": 600, "b": 600, "c": 600, "d": None, "late": None}
    assert "0 jobs were changed</h1>" in await press(page_client, page, "apply")
    job = backend.replica.state.job_named("a")
    assert (job.version, job.updated_by) == (2, "user:the-admin")


async def test_only_the_given_fields_change(page_client, backend):
    await backend.put_calendar("holidays", {"dates": ["12-25"]})
    now = backend.clock.now()
    channel = Channel(name="ops", kind="webhook", shown="", updated_at=now, updated_by="")
    await backend.do(PutChannel(at=now, channel=channel))
    old = spec(backend, "a")
    page = await preview(
        page_client,
        add_tags='<b>, "x,y"',
        remove_tags="old",
        owner="ops",
        timezone="Asia/Tokyo",
        retries="3",
        add_calendars="holidays",
        add_channels="ops",
    )
    assert 'Tags: prod, old → prod, <b>, "x,y"' in rows(page)["a"]
    assert "routed or default channels → ops" in rows(page)["a"]
    await press(page_client, page, "apply")
    new = replace(old, tags=("prod", "<b>", "x,y"), timezone="Asia/Tokyo")
    assert spec(backend, "a") == replace(
        new,
        owner="ops",
        calendars=("holidays",),
        retries=replace(old.retries, count=3),
        notify=replace(old.notify, channels=("ops",)),
    )
    page = await preview(
        page_client,
        remove_owner="true",
        retries="0",
        timeout_seconds="none",
        remove_calendars="holidays",
        remove_channels="ops",
    )
    await press(page_client, page, "apply")
    assert spec(backend, "a") == replace(new, owner="", retries=replace(old.retries, count=0))
    assert set(timeouts(backend).values()) == {None}


async def test_a_job_that_was_edited_after_the_preview_stops_the_whole_edit(page_client, backend):
    page = await preview(page_client, timeout_seconds="5")
    await backend.services.jobs.patch(ADMIN, "a", {"timeout_seconds": 99})
    await backend.services.jobs.delete(ADMIN, "b")
    page = await press(page_client, page, "apply")
    assert "0 jobs were changed, 3 failed" in page
    assert rows(page)["a"] == "The job was edited after the preview."
    assert rows(page)["c"] == "Not attempted, because job 'a' was rejected."
    assert timeouts(backend) == {"a": 99, "c": 600, "d": None}
    assert rows(await press(page_client, page, "preview"))["a"] == "Timeout: 1 min 39 s → 5 s"


async def test_preview_gives_reasons_and_new_warnings(page_client, backend):
    page = await preview(page_client, add_calendars="past")
    assert "No jobs would change" in page
    assert "'past'" in rows(page)["a"]
    await backend.put_calendar("past", {"dates": ["2020-01-01"], "kind": "allowed"})
    page = await preview(page_client, add_calendars="past")
    assert page.count('class="note t-warn"') == 1
    await press(page_client, page, "apply")
    assert rows(await preview(page_client, owner="ops"))["a"] == "Owner: ann → ops"


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({}, "at least one field"),
        ({"timeout_seconds": "soon"}, "not a valid duration"),
        ({"timeout_seconds": "99999w"}, "f-timeout-seconds-error"),
        ({"retries": "101"}, "f-retries-error"),
        ({"timezone": "Mars"}, "f-timezone-error"),
        ({"add_tags": "x" * 129}, "f-add-tags-error"),
        ({"add_tags": "x", "remove_tags": "x"}, "both added and removed"),
        ({"owner": "x", "remove_owner": "true"}, "not both"),
    ],
)
async def test_invalid_input_returns_the_form(page_client, fields, message):
    page = await preview(page_client, 422, **fields)
    assert message in page
    assert all(f'name="{name}" value="{value}"' in page for name, value in fields.items())


async def test_too_many_jobs_are_not_edited_in_part(page_client, monkeypatch):
    monkeypatch.setattr("croncord.web.pages.jobs.bulk_edit.JOBS_MAX", 2)
    assert "selected 3 jobs, but you can edit at most 2" in await preview(page_client, owner="x")


async def test_input_is_preserved_without_a_leader(page_client, backend):
    page = await preview(page_client, owner="ops")
    backend.replica.state_of_things = NO_LEADER
    assert 'name="owner" value="ops"' in await press(page_client, page, "apply", 503)


async def test_edit_that_is_not_atomic_stops_when_the_cluster_fails(
    page_client, backend, monkeypatch
):
    propose = backend.replica.propose
    monkeypatch.setattr(
        "croncord.service.plans.bulk_edit.in_parts", lambda steps, _sizes: [[it] for it in steps]
    )

    async def first_only(*args, **options):
        if spec(backend, "a").owner == "ops":
            raise OutcomeUnknown("the outcome is unknown")
        return await propose(*args, **options)

    monkeypatch.setattr(backend.replica, "propose", first_only)
    assert rows(await press(page_client, await preview(page_client, owner="ops"), "apply")) == {
        "a": "Owner: ann → ops",
        "b": "The outcome is unknown.",
        "c": "Not attempted, because the edit stopped at job 'b'.",
    }


async def test_limited_user_edits_only_own_jobs_and_keeps_hidden_dependencies(backend):
    await backend.job("mine", tags=["team"], after=[{"job": "a"}], user="app")
    grants = (Grant(role="operator", tags=("team",), run_as=("app",)), Grant(tags=("test",)))
    caller = Caller("user:tina", "operator", "", grants=grants)
    targets = tuple(ops.BulkTarget(job=it) for it in ("mine", "d", "b"))
    for dry_run in (True, False):
        body = ops.BulkEditBody(
            jobs=targets, changes=ops.BulkChanges(timeout_seconds=5), dry_run=dry_run
        )
        report = await backend.services.get(BulkEditService).edit(caller, ops.BulkEdit(body=body))
        mine, readable, hidden = report.items
        assert (mine.error, mine.warnings) == (None, [])
        assert readable.error
        assert (hidden.id, hidden.diff, hidden.error) == (None, [], "job 'b' not found")
    assert timeouts(backend) == {"a": None, "b": 60, "c": 600, "d": None, "mine": 5}
    assert [it.job for it in spec(backend, "mine").after] == ["a"]
