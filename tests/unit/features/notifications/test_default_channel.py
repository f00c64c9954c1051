"""The first channel receives failures by default, and pages show who is notified."""

import re

import pytest

from croncord.domain.notifications.model import CHANNELS_LISTED_MAX
from croncord.errors import Invalid
from croncord.features.notifications.operations import ChannelDefinition
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages, refused

HERE = "/settings/notifications"
WARNING = "No channel receives job failures"
FORM = {"name": "ops", "kind": "email", "to": "ops@example.com"}
MAIL = {"kind": "email", "to": ["ops@example.com"]}


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("admin")
        yield page_client


def is_preselected(page):
    return "checked" in re.search(r'<input[^>]*name="make_default"[^>]*>', page)[0]


async def test_the_form_preselects_all_jobs_until_a_channel_receives_failures(page_client):
    page = await page_client.text(HERE)
    check_html(page)
    assert WARNING in page
    assert is_preselected(await page_client.text(f"{HERE}/channels?kind=slack"))
    page = await refused(await page_client.post(f"{HERE}/channels", FORM | {"to": "nobody"}))
    assert not is_preselected(page)
    await page_client.post(f"{HERE}/channels", FORM | {"make_default": "true"})
    await page_client.post(f"{HERE}/channels", FORM)
    assert page_client.backend.replica.state.notify_rule.channels == ("ops",)
    page = await page_client.text(HERE)
    assert WARNING not in page
    assert not is_preselected(await page_client.text(f"{HERE}/channels?kind=slack"))


@pytest.mark.heavy
async def test_a_job_with_its_own_channel_ends_the_warning(page_client):
    backend = page_client.backend
    for number in range(4):
        await backend.job(name=f"job-{number}")
    await backend.notification_service.put_channel(
        ADMIN, ChannelDefinition(channel="ops", body=MAIL)
    )
    assert WARNING in await page_client.text("/")
    await backend.job(name="quiet", notify={"channels": ["ops"], "on": ["late"]})
    assert WARNING in await page_client.text("/")
    await backend.job(name="loud", notify={"channels": ["ops"]})
    assert WARNING not in await page_client.text("/")


async def test_the_job_page_names_the_channels_after_routing(page_client):
    service = page_client.backend.notification_service
    await page_client.backend.job(name="etl-load")

    async def shown():
        page = await page_client.text("/jobs/etl-load?tab=settings")
        return re.search(r"<dt>Alerts</dt>\s*<dd>(.*?)</dd>", page, re.DOTALL)[1]

    assert "no channel" in await shown()
    await service.put_channel(
        ADMIN, ChannelDefinition(channel="ops", body=MAIL | {"make_default": True})
    )
    await service.put_channel(ADMIN, ChannelDefinition(channel="etl-chat", body=MAIL))
    assert "ops" in await shown()
    routes = [{"prefix": "etl-", "channels": ["etl-chat"]}]
    await service.put_settings(ADMIN, {"channels": ["ops"], "routes": routes})
    assert "etl-chat" in await shown()
    assert "ops" not in await shown()


async def test_one_default_channel_too_many_is_rejected_before_it_is_saved(backend):
    service = backend.notification_service
    for number in range(CHANNELS_LISTED_MAX):
        await service.put_channel(
            ADMIN, ChannelDefinition(channel=f"c{number}", body=MAIL | {"make_default": True})
        )
    with pytest.raises(Invalid, match="at most 20 default channels"):
        await service.put_channel(
            ADMIN, ChannelDefinition(channel="extra", body=MAIL | {"make_default": True})
        )
    assert "extra" not in backend.replica.state.channels
