"""The first channel receives failures by default, and pages show who is notified."""

import re

import pytest
from page_visitor import check_html, refused, visiting
from sample_services import ADMIN

from croncord.domain.notifications.model import CHANNELS_LISTED_MAX
from croncord.errors import Invalid
from croncord.features.notifications.operations import ChannelDefinition

HERE = "/settings/notifications"
WARNING = "No channel receives job failures"
FORM = {"name": "ops", "kind": "email", "to": "ops@example.com"}
MAIL = {"kind": "email", "to": ["ops@example.com"]}


@pytest.fixture
async def visitor(office):
    async with visiting(office) as visitor:
        await visitor.sign_in("admin")
        yield visitor


def is_preselected(page):
    return "checked" in re.search(r'<input[^>]*name="make_default"[^>]*>', page)[0]


async def test_the_form_preselects_all_jobs_until_a_channel_receives_failures(visitor):
    page = await visitor.text(HERE)
    check_html(page)
    assert WARNING in page
    assert is_preselected(await visitor.text(f"{HERE}/channels?kind=slack"))
    page = await refused(await visitor.post(f"{HERE}/channels", FORM | {"to": "nobody"}))
    assert not is_preselected(page)
    await visitor.post(f"{HERE}/channels", FORM | {"make_default": "true"})
    await visitor.post(f"{HERE}/channels", FORM)
    assert visitor.office.replica.state.notify_rule.channels == ("ops",)
    page = await visitor.text(HERE)
    assert WARNING not in page
    assert not is_preselected(await visitor.text(f"{HERE}/channels?kind=slack"))


async def test_a_job_with_its_own_channel_ends_the_warning(visitor):
    office = visitor.office
    for number in range(4):
        await office.job(name=f"job-{number}")
    await office.notification_service.put_channel(
        ADMIN, ChannelDefinition(channel="ops", body=MAIL)
    )
    assert WARNING in await visitor.text("/")
    await office.job(name="quiet", notify={"channels": ["ops"], "on": ["late"]})
    assert WARNING in await visitor.text("/")
    await office.job(name="loud", notify={"channels": ["ops"]})
    assert WARNING not in await visitor.text("/")


async def test_the_job_page_names_the_channels_after_routing(visitor):
    service = visitor.office.notification_service
    await visitor.office.job(name="etl-load")

    async def shown():
        page = await visitor.text("/jobs/etl-load")
        return re.search(r"<dt>Notifications</dt>\s*<dd>(.*?)</dd>", page, re.DOTALL)[1]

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


async def test_one_default_channel_too_many_is_rejected_before_it_is_saved(office):
    service = office.notification_service
    for number in range(CHANNELS_LISTED_MAX):
        await service.put_channel(
            ADMIN, ChannelDefinition(channel=f"c{number}", body=MAIL | {"make_default": True})
        )
    with pytest.raises(Invalid, match="at most 20 default channels"):
        await service.put_channel(
            ADMIN, ChannelDefinition(channel="extra", body=MAIL | {"make_default": True})
        )
    assert "extra" not in office.replica.state.channels
