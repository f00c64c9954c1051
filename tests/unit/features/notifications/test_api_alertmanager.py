"""Alertmanager and Opsgenie channels in the API."""

import pytest

OPS = "/api/v1/notifications/channels/ops"
CHANNEL = {"kind": "alertmanager", "url": "https://ada:hunter2@alerts.example:9093"}


async def test_an_alertmanager_channel_hides_its_password(api):
    saved = await api.ask("PUT", OPS, json=CHANNEL)
    assert (await saved.json())["shown"] == "https://alerts.example:9093/…"
    assert "hunter2" not in await saved.text()


async def test_an_alertmanager_channel_needs_a_url_and_at_most_one_credential(api):
    assert await api.wrong_fields("PUT", OPS, json={"kind": "alertmanager"}) == ["url"]
    assert await api.wrong_fields("PUT", OPS, json=CHANNEL | {"key": "token"}) == ["key"]


@pytest.mark.parametrize(
    ("url", "ends"),
    [
        ("", True),
        ("https://api.eu.opsgenie.com", True),
        ("https://api.atlassian.com/jsm/ops/integration", False),
    ],
)
async def test_an_opsgenie_channel_shows_the_end_of_the_service(api, url, ends):
    saved = await api.ask("PUT", OPS, json={"kind": "opsgenie", "key": "k", "url": url})
    assert ("5 April 2027" in (await saved.json())["hint"]) == ends
