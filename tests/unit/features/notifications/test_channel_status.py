"""A channel's style and its last error."""

import pytest

from croncord.errors import Invalid
from croncord.features.notifications.operations import ChannelDefinition
from croncord.operations import ReadInput
from croncord.state.notifications.deliveries import CHANNEL_ERRORS, ChannelErrors
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.builders import NOON
from tests.support.web.page_client import check_html, open_pages

HERE = "/settings/notifications"
MAIL = ("email", "--to", "ops@example.com")
ERRORS = ChannelErrors(since=NOON, count=3, last="550 no such user")


def test_a_channel_keeps_its_style_until_another_is_given(croncord):
    for given, style in ((None, "changes"), ("events",) * 2, (None, "events"), ("changes",) * 2):
        croncord(
            "notification", "set-channel", "ops", *MAIL, *(["--style", given] if given else [])
        )
        assert style in croncord("notification", "channels")[1]


async def test_an_incident_tool_rejects_the_style_changes(backend):
    body = {"kind": "pagerduty", "key": "k", "url": "http://127.0.0.1", "style": "changes"}
    definition = ChannelDefinition(channel="ops", body=body)
    with pytest.raises(Invalid, match="must be events"):
        await backend.notification_service.put_channel(ADMIN, definition)


def test_doctor_warns_until_a_channel_for_failures_works(croncord, node):
    croncord("notification", "set-channel", "ops", *MAIL, "--default")
    croncord("notification", "set-channel", "spare", *MAIL)
    CHANNEL_ERRORS.of(node.state)["ops"] = ERRORS
    assert ERRORS.last in croncord("notification", "channels")[1]
    assert "for job failures is failing" in croncord("doctor")[1]
    croncord("notification", "set-channel", "spare", *MAIL, "--default")
    assert "for job failures is failing" not in croncord("doctor")[1]


async def test_pages_set_the_style_and_show_the_error_to_admins(backend):
    async with open_pages(backend) as pages:
        await pages.sign_in("admin")
        form = {"name": "ops", "kind": "email", "to": "ops@example.com", "style": "events"}
        await pages.post(f"{HERE}/channels", form)
        assert 'value="events" checked' in await pages.text(f"{HERE}/channels?name=ops")
        assert 'name="style"' not in await pages.text(f"{HERE}/channels?kind=pagerduty")
        CHANNEL_ERRORS.of(backend.replica.state)["ops"] = ERRORS
        page = await pages.text(HERE)
    check_html(page)
    assert ERRORS.last in page
    listed = await backend.notification_service.list_channels(OPERATOR, ReadInput())
    assert listed.items[0].error == "delivery failed; admins can see the cause"
