"""A form that starts a run starts only one, however often the browser sends the same submission."""

import pytest

from croncord.errors import OutcomeUnknown
from croncord.state.jobs import PutJob
from croncord.state.runs.manual import TriggerRun
from croncord.state.workflows.reruns import ContinueFlow
from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


def active_runs(backend, job):
    return {it.id for it in backend.replica.state.open_runs.values() if it.job_id == job.id}


async def press(page, name):
    async with page.expect_navigation():
        await page.get_by_role("button", name=name, exact=True).last.click()


def lose_confirmation(backend, monkeypatch, kind=TriggerRun | ContinueFlow):
    """Let the next command of a kind, by default the start of a run, take effect but time out."""
    propose = backend.replica.propose

    async def unconfirmed(command, **options):
        outcome = await propose(command, **options)
        if not isinstance(command, kind):
            return outcome
        monkeypatch.undo()
        raise OutcomeUnknown("the change was not confirmed")

    monkeypatch.setattr(backend.replica, "propose", unconfirmed)


@pytest.mark.parametrize(
    ("desk_window", "path", "button"),
    [
        ({}, "/jobs/charge", "Run now"),
        ({"java_script_enabled": False}, "/jobs/charge", "Run now"),
        ({}, "/workflows/charge", "Run workflow"),
        ({}, "/runs/{run}", "Rerun"),
    ],
    indirect=["desk_window"],
)
async def test_try_again_after_an_unknown_outcome_starts_no_second_run(
    desk_window, backend, monkeypatch, path, button
):
    job, page = await backend.job("charge", overlap="allow"), desk_window.page
    if "workflows" in path:
        await backend.job("receipt", after=[{"job": "charge"}])
    earlier = await backend.ran("charge")
    await desk_window.go(path.format(run=earlier))
    desk_window.expect_status(504)
    lose_confirmation(backend, monkeypatch)
    await press(page, button)
    (run,) = active_runs(backend, job)
    await press(page, "Try again")
    assert active_runs(backend, job) == {run}
    assert page.url.endswith(run)


async def test_entering_a_secret_again_starts_no_second_run(desk_window, backend, monkeypatch):
    parameters = [{"name": "KEY", "kind": "secret"}]
    job = await backend.job("charge", overlap="allow", parameters=parameters)
    page = desk_window.page
    await desk_window.go("/jobs/charge/run")
    desk_window.expect_status(504, 422)
    lose_confirmation(backend, monkeypatch)
    for button in ("Run", "Try again", "Run"):
        if button == "Run":
            await page.get_by_label("KEY", exact=True).fill("hush hush")
        await press(page, button)
    (run,) = active_runs(backend, job)
    assert page.url.endswith(run)


@pytest.mark.parametrize("desk_window", [{}, {"java_script_enabled": False}], indirect=True)
@pytest.mark.parametrize(
    ("path", "button"), [("/jobs/charge", "Run now"), ("/jobs/charge/run", "Run")]
)
async def test_reload_after_a_lost_response_starts_no_second_run(
    desk_window, backend, path, button
):
    async def lose_response(route):
        await route.fetch(max_redirects=0)
        await route.fulfill(status=502, body="Bad Gateway")

    job, page = await backend.job("charge", overlap="allow"), desk_window.page
    await desk_window.go(path)
    desk_window.expect_status(502)
    await page.route("**/run", lose_response, times=1)
    await press(page, button)
    await page.reload()
    (run,) = active_runs(backend, job)
    assert page.url.endswith(run)
    await expect(page.get_by_text("no second run was started")).to_be_visible()
    await desk_window.go(path)
    await press(page, button)
    assert len(active_runs(backend, job)) == 2


async def test_reload_of_a_bulk_run_report_starts_no_second_runs(desk_window, backend):
    jobs = [await backend.job(f"charge-{n}", overlap="allow") for n in (1, 2)]
    page = desk_window.page
    await desk_window.go("/jobs?q=charge-")
    for job in jobs:
        await page.get_by_role("checkbox", name=job.name).check()
    await press(page, "Run now…")
    await press(page, "Run 2 jobs")
    await page.reload()
    await expect(page.get_by_role("main")).to_contain_text("2 jobs were started")
    assert [len(active_runs(backend, it)) for it in jobs] == [1, 1]


async def test_pressing_the_button_after_back_starts_another_run(desk_tab, backend):
    job = await backend.job("charge", overlap="allow")
    await desk_tab.go("/jobs/charge")
    for _ in range(2):
        await desk_tab.click("Run now")
        await desk_tab.until("location.pathname.startsWith('/runs/')")
        await desk_tab.back()
    assert len(active_runs(backend, job)) == 2


async def save_and_run(window, script):
    await window.go("/jobs/new")
    await window.page.get_by_label("Name", exact=True).fill("charge")
    await window.page.locator("[name=script]").fill(script)
    await press(window.page, "Save and run")


@pytest.mark.parametrize("unconfirmed", [PutJob, TriggerRun])
async def test_try_again_after_save_and_run_starts_one_run(
    desk_window, backend, monkeypatch, unconfirmed
):
    desk_window.expect_status(504)
    lose_confirmation(backend, monkeypatch, unconfirmed)
    await save_and_run(desk_window, "echo first")
    await press(desk_window.page, "Try again")
    (run,) = active_runs(backend, backend.replica.state.job_named("charge"))
    assert desk_window.page.url.endswith(run)


async def test_a_job_that_was_changed_before_try_again_is_not_reported_as_saved(
    desk_window, backend, monkeypatch
):
    page = desk_window.page
    desk_window.expect_status(504, 409)
    lose_confirmation(backend, monkeypatch, PutJob)
    await save_and_run(desk_window, "echo first")
    await page.locator("[name=script]").fill("echo second")
    await press(page, "Try again")
    await expect(page.get_by_role("alert")).to_contain_text("already exists")
    await expect(page.locator("[name=script]")).to_have_value("echo second")
    assert not active_runs(backend, backend.replica.state.job_named("charge"))
