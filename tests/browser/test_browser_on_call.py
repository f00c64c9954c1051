"""On a phone, the link of a real alert leads to the cause and a rerun in at most three taps."""

import asyncio
import re

import pytest

from tests.browser.test_browser_repairs import create_broken_job, done_work
from tests.support.nodes.fleet import TOKEN, Fleet, wait_for
from tests.support.servers.notification_sinks import http_sink
from tests.support.web.browser_window import expect, window

pytestmark = [pytest.mark.browser, pytest.mark.full, pytest.mark.asyncio(loop_scope="session")]

PHONE = {"viewport": {"width": 390, "height": 844}, "has_touch": True, "is_mobile": True}


@pytest.mark.parametrize(
    ("jobs", "buttons"),
    [(["backup"], ["Rerun"]), (["backup", "export", "report"], ["Rerun 3", "Rerun"])],
    ids=["single", "combined"],
)
async def test_alert_leads_to_cause_and_rerun_without_scrolling(browser, tmp_path, jobs, buttons):
    with Fleet(tmp_path, 1) as fleet, http_sink() as chat:
        (node,) = fleet.nodes
        channel = {"kind": "slack", "url": chat.url}
        node.change("PUT", "/api/v1/notifications/channels/chat", channel)
        for job in jobs:
            notify = {"channels": ["chat"]}
            create_broken_job(node, tmp_path, job, job, schedule="@manual", notify=notify)
        for job in jobs:
            node.post(f"/api/v1/jobs/{job}/run")

        def all_reported():
            return all(job in str(chat.payloads()) for job in jobs)

        await asyncio.to_thread(wait_for, all_reported, what="the alert")
        (link,) = re.findall(rf"{node.url}[\w/?=-]*", chat.payloads()[-1]["text"])
        (tmp_path / "fixed").touch()

        async with window(browser, node.url, **PHONE) as phone:
            await phone.sign_in(token=TOKEN)
            await phone.page.goto(link)  # the first tap
            await expect(phone.page.get_by_text("No such file").first).to_be_in_viewport()
            await expect(
                phone.page.get_by_role("button", name="Acknowledge").first
            ).to_be_in_viewport()
            for name in buttons:
                label = re.compile(f"^{name}(: .* and .*)?$")
                button = phone.page.get_by_role("button", name=label)
                await expect(button).to_be_in_viewport()
                await button.tap()
            done = [await asyncio.to_thread(done_work, node, tmp_path, job) for job in jobs]
        assert done[-1] == jobs
