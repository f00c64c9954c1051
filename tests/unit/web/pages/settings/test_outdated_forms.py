"""A settings form that was opened before someone else's change does not undo it unasked."""

import re
from typing import NamedTuple

import pytest

from tests.support.backend.git_source import GitSource
from tests.support.web.page_client import open_pages, refused

pytestmark = pytest.mark.heavy

NOTIFICATIONS = "/settings/notifications"
CHANNELS = f"{NOTIFICATIONS}/channels"
EMAIL = {"name": "ops", "kind": "email"}
CALENDAR = {"kind": "blackout", "timezone": "UTC"}
SMTP = {"smtp.host": "127.0.0.1", "smtp.sender": "cron@example.com"}


class Edit(NamedTuple):
    page: str
    action: str
    theirs: dict
    mine: dict


EDITS = {
    "notifications": Edit(
        NOTIFICATIONS, NOTIFICATIONS, SMTP | {"channels": "ops"}, SMTP | {"on": "warning"}
    ),
    "channel": Edit(
        f"{CHANNELS}?name=ops",
        CHANNELS,
        EMAIL | {"to": "b@example.com"},
        EMAIL | {"to": "c@example.com"},
    ),
    "calendar": Edit(
        "/calendar/freeze/edit",
        "/calendar/freeze/edit",
        CALENDAR | {"dates": "12-25 12-31"},
        CALENDAR | {"dates": "12-24 12-25"},
    ),
    "user": Edit(
        "/settings/users/bob", "/settings/users/bob", {"role": "viewer"}, {"role": "admin"}
    ),
    "retention": Edit(
        "/settings/retention", "/settings/retention", {"days": "400"}, {"runs": "50"}
    ),
    "limits": Edit(
        "/settings/label-limits", "/settings/label-limits", {"limits": "a=1 1"}, {"limits": "b=1 2"}
    ),
}


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("admin")
        await backend.add_user("bob", "operator")
        await backend.put_calendar("freeze", {"dates": ["12-25"]})
        await save(page_client, NOTIFICATIONS, SMTP)
        await save(page_client, CHANNELS, EMAIL | {"to": "a@example.com"})
        yield page_client


async def save(page_client, action, fields):
    answer = await page_client.post(action, fields)
    assert answer.status == 303, await answer.text()


def hidden(page, action):
    form = re.search(f'method="post" action="{action}".*?</form>', page, re.DOTALL)[0]
    fields = dict(re.findall(r'type="hidden" name="([^"]+)" value="([^"]*)"', form))
    del fields["csrf_token"]
    return fields


@pytest.mark.parametrize("edit", EDITS.values(), ids=EDITS)
async def test_a_change_is_overwritten_only_by_saving_again(page_client, edit):
    async def open_form():
        return hidden(await page_client.text(edit.page), edit.action)

    outdated = await open_form()
    await save(page_client, edit.action, await open_form() | edit.theirs)
    current = await open_form()
    page = await refused(await page_client.post(edit.action, outdated | edit.mine), 409)
    assert "after you opened this form" in page
    assert await open_form() == current
    await save(page_client, edit.action, hidden(page, edit.action) | edit.mine)
    assert await open_form() not in (outdated, current)


async def test_a_preview_does_not_hide_the_change(page_client):
    edit = EDITS["calendar"]
    outdated = hidden(await page_client.text(edit.page), edit.action)
    await save(page_client, edit.action, edit.theirs)
    answer = await page_client.post(edit.action, outdated | edit.mine, then="look")
    assert "12-24" in await refused(answer, 409), "what was typed is kept"


async def test_a_new_routing_rule_does_not_outdate_the_notification_settings(page_client):
    form = hidden(await page_client.text(NOTIFICATIONS), NOTIFICATIONS)
    await save(page_client, f"{NOTIFICATIONS}/routes", {"tag": "db", "channels": "ops"})
    await save(page_client, NOTIFICATIONS, form | SMTP)


async def test_an_outdated_form_does_not_turn_on_the_pruning_of_a_source(page_client, backend):
    shop = await GitSource(backend).create(prune=True, manual=True)
    path, repository = "/sources/shop/edit", (await shop.show()).repository
    form = hidden(await page_client.text(path), path) | {"repository": repository, "manual": "on"}
    form |= {"branch": "main", "every_seconds": "5m", "prune_limit": "3"}
    await save(page_client, path, form)
    page = await refused(await page_client.post(path, form, prune="on"), 409)
    assert not (await shop.show()).prune
    await save(page_client, path, form | hidden(page, path) | {"prune": "on"})
    assert (await shop.show()).prune
