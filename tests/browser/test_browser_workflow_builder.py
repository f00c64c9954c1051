"""Building a workflow from its graph."""

import pytest

from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


@pytest.mark.cluster
async def test_eight_steps_with_a_join_take_at_most_20_clicks(node_window, node):
    page, clicks = node_window.page, []

    async def click(role, name):
        clicks.append(name)
        await page.get_by_role(role, name=name, exact=True).click()

    async def add(name, link):
        await click("link", link)
        await page.get_by_label("Name", exact=True).fill(name)
        await page.get_by_label("Script", exact=True).fill(f"echo {name}")
        await click("button", "Save")

    await node_window.go("/")
    await click("link", "Jobs")
    await click("link", "Workflows")
    await add("start", "New workflow")
    for name in ("orders", "stock", "customers"):
        await add(name, "Add a step after start")
    await add("merge", "Join the 3 last steps")
    for upstream, name in (("merge", "load"), ("load", "report"), ("report", "mail")):
        await add(name, f"Add a step after {upstream}")
    await expect(page.locator(".wf-box")).to_contain_text(["Not run yet"] * 8)
    await click("button", "Run workflow")
    assert len(clicks) <= 20
    await expect(page.locator("main")).to_contain_text("8 of 8 steps succeeded")
    steps = node.get("/api/v1/workflows/mail")["steps"]
    assert [len(it["after"]) for it in steps] == [0, 1, 1, 1, 3, 1, 1, 1]
    assert steps[4]["after_mode"] == "all"
    assert not any(it["schedule"] for it in steps[1:])


async def test_long_names_fit_their_boxes_and_selected_steps_are_joined(desk_tab, backend):
    names = ["W" * 30, "reconcile the customer-accounts of all regions, then archive"]
    for name in names:
        await backend.job(name, after=[{"job": "crm-sync", "on": "always"}])
    await desk_tab.go("/workflows/crm-sync")
    fits = "(it) => it.scrollHeight <= it.clientHeight && it.scrollWidth <= it.clientWidth"
    assert (
        await desk_tab.run(f"[...document.querySelectorAll('.wf-box')].map({fits})") == [True] * 3
    )
    for name in names:
        await desk_tab.click(f"Select {name}")
    await desk_tab.click("Add a step after the selected steps")
    await desk_tab.fill("Name", "both")
    await desk_tab.fill("Script", "true")
    await desk_tab.click("Save")
    await desk_tab.see("after all of 2")
