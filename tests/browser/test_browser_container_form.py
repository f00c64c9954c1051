"""The container settings of the job form."""

import pytest
from msgspec.structs import replace

from croncord.domain.model import Container
from croncord.state.cluster.nodes import PutNode
from tests.support.web.browser_window import expect
from tests.support.web.job_form import add_setting

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def test_an_image_alone_is_saved_and_shown(desk_window, backend):
    state, page = backend.replica.state, desk_window.page
    node = replace(state.nodes["n1"], capabilities=("containers", "container-network:shop"))
    await backend.do(PutNode(at=backend.clock.now(), node=node))
    await desk_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("boxed")
    for title in ("Container image", "Container network", "Shared memory"):
        await add_setting(page, title)
    await page.get_by_label("Image", exact=True).fill("report:1")
    await expect(page.locator("[data-script-facts]")).to_contain_text("the image runs its own")
    typed = {"Arguments": "-v 'a b'", "Named network": "shop", "Shared memory": "1G"}
    for label, text in typed.items():
        await page.get_by_label(label, exact=True).fill(text)
    await page.get_by_role("button", name="Save", exact=True).click()
    await expect(page.get_by_role("region", name="Container")).to_contain_text("-v 'a b'")
    spec = state.job_named("boxed").spec
    assert (spec.script, spec.container) == (
        "",
        Container(image="report:1", args=("-v", "a b"), network_name="shop", shm_size=2**30),
    )
