"""Review, bulk actions and spreading, as a person does them."""

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.operations.jobs import JobsQuery
from croncord.operations.runs import RunsQuery
from tests.support.backend.services import ADMIN, PASSWORD
from tests.support.web.browser_window import expect
from tests.support.web.every_field import VARIANTS, save_variant
from tests.support.web.job_form import add_setting

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
NO_SCRIPTS = {"java_script_enabled": False}


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


@pytest.mark.parametrize("desk_window", [{}, NO_SCRIPTS], indirect=True, ids=["js", "no-js"])
async def test_a_change_is_reviewed_taken_back_and_saved_with_nothing_typed_again(
    desk_window, backend, request
):
    page = desk_window.page
    name = f"reviewed {request.node.callspec.id}"
    await backend.job(name, schedule="0 3 * * *", script="echo one\n")
    await desk_window.go(f"/jobs/{name}/edit")
    await page.get_by_label("Script", exact=True).fill("echo two\n")
    await add_setting(page, "Owner")
    await page.get_by_label("Owner").fill("ops")
    await button(page, "Review changes").click()
    await expect(page.get_by_role("heading", level=1)).to_contain_text("Review changes")
    await expect(page.get_by_label("Script changes")).to_contain_text("+ echo two")
    await button(page, "Back to the form").click()
    await expect(page.get_by_label("Script", exact=True)).to_have_value("echo two\n")
    await expect(page.get_by_label("Owner")).to_have_value("ops")
    await button(page, "Review changes").click()
    await button(page, "Save").click()
    await expect(page.locator(".note")).to_contain_text("Saved as version 2.")
    assert (await backend.services.jobs.get(ADMIN, name)).script == "echo two\n"


async def test_ticked_jobs_stay_ticked_while_the_list_lives_and_are_paused_together(
    desk_window, backend
):
    page = desk_window.page
    for name in ("bulk one", "bulk two"):
        await backend.job(name, tags=["bulk"])
    await desk_window.go("/jobs?q=tag:bulk")
    await page.get_by_role("checkbox", name="bulk one").check()
    await page.get_by_role("checkbox", name="bulk two").focus()
    await page.keyboard.press("Enter")
    await backend.ran("bulk two")
    await expect(page.get_by_role("row", name="Succeeded bulk two")).to_be_visible()
    await expect(page.get_by_role("checkbox", name="bulk one")).to_be_checked()
    await page.get_by_role("button", name="Pause…").click()
    await button(page, "Pause 1 job").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("1 job was paused")
    assert (await backend.services.jobs.get(ADMIN, "bulk one")).paused
    assert (await backend.services.runs.list(ADMIN, RunsQuery(job="bulk one"))).items == []


async def test_all_that_a_filter_finds_on_any_page_are_paused_but_those_that_are_refused(
    desk_window, backend
):
    page = desk_window.page
    await backend.add_user(
        "pat", grants=(Grant(role="viewer"), Grant(role="operator", tags=("ours",)))
    )
    for number in range(65):
        await backend.job(f"fleet {number:02d}", tags=["fleet", "ours" if number > 2 else "theirs"])
    await desk_window.sign_in(name="pat", password=PASSWORD)
    await desk_window.go("/jobs?q=tag:fleet")
    await expect(page.get_by_text("1–60 of 65 jobs")).to_be_visible()
    await page.get_by_label("Select all 65 matching jobs on all pages").check()
    await button(page, "Pause…").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("Pause 65 jobs?")
    await expect(page.locator("main")).to_contain_text("all jobs matching tag:fleet")
    await expect(page.locator("main")).to_contain_text("and 55 more")
    await button(page, "Pause 65 jobs").click()
    heading = page.get_by_role("heading", level=1)
    await expect(heading).to_have_text("62 jobs were paused, 3 failed")
    refused = page.get_by_role("row", name="fleet 02")
    await expect(refused).to_contain_text("requires the operator role")
    found = await backend.services.jobs.list(
        ADMIN, JobsQuery(tag=("fleet",), state=("paused",), limit=100)
    )
    assert {job.name for job in found.items} == {f"fleet {n:02d}" for n in range(3, 65)}


@pytest.mark.parametrize("desk_window", [NO_SCRIPTS], indirect=True)
async def test_enter_on_a_box_starts_nothing_even_without_scripts(desk_window, backend):
    page = desk_window.page
    await backend.job("quiet one", tags=["quiet"])
    await desk_window.go("/jobs?q=tag:quiet")
    await page.get_by_role("checkbox", name="quiet one").focus()
    await page.keyboard.press("Space")
    await page.keyboard.press("Enter")
    await expect(page.get_by_role("heading", level=1)).to_have_text("Run 1 job?")
    assert (await backend.services.runs.list(ADMIN, RunsQuery(job="quiet one"))).items == []


EXACT_DEFAULTS = {"QUERY": "\nselect 1\nfrom invoices\n", "SEPARATOR": ", "}


@pytest.mark.parametrize(
    ("path", "field", "saved"),
    [
        ("/jobs/report/edit", "description", "report"),
        ("/jobs/report/edit", "parameters.0.title", "report"),
        ("/jobs/new?from=report", "name", "changed"),
    ],
)
async def test_parameter_defaults_keep_their_line_breaks_and_spaces(
    desk_window, backend, path, field, saved
):
    parameters = [{"name": name, "default": it} for name, it in EXACT_DEFAULTS.items()]
    await backend.job("report", parameters=parameters)
    await save_with(desk_window, path, field)
    job = await backend.services.jobs.get(ADMIN, saved)
    assert {it.name: it.default for it in job.parameters} == EXACT_DEFAULTS


async def save_with(window, path, field):
    await window.go(path)
    await window.page.locator(f'[name="{field}"]').evaluate("it => it.value = 'changed'")
    async with window.page.expect_navigation():
        await button(window.page, "Save").click()


@pytest.mark.parametrize("definition", VARIANTS)
@pytest.mark.parametrize("desk_window", [{}, NO_SCRIPTS], indirect=True, ids=["js", "no-js"])
async def test_an_edit_changes_no_other_field(desk_window, backend, definition):
    page, jobs = desk_window.page, backend.replica.state.jobs
    job = await save_variant(backend, definition)
    before = jobs[job.id].spec
    await desk_window.go(f"/jobs/{job.id}/edit")
    await page.get_by_label("Name", exact=True).fill("renamed")
    async with page.expect_navigation():
        await button(page, "Save").click()
    assert jobs[job.id].spec == replace(before, name="renamed")
