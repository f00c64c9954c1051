import logging

import pytest

from tests.support.backend.services import ADMIN_TOKEN

REFRESH = {"X-Croncord-Live": "1"}
STREAM = {"Accept": "text/event-stream"}


@pytest.fixture
def levels(caplog):
    """Return a function that sends a request, and returns its status and its log levels."""
    caplog.set_level(logging.DEBUG, "croncord.web.middleware")

    async def send(request):
        caplog.clear()
        response = await request
        await response.read()
        lines = [it for it in caplog.records if it.name == "croncord.web.middleware"]
        return response.status, {it.levelname for it in lines}

    return send


async def test_the_updates_of_open_pages_are_logged_at_debug(page_client, backend, levels):
    await page_client.sign_in()
    await backend.job("backup")
    run = await backend.ran("backup")
    for path in ("/", "/jobs", "/jobs/backup", f"/runs/{run}", "/nodes", "/cluster"):
        assert await levels(page_client.get(path)) == (200, {"INFO"})
        for headers in (REFRESH, REFRESH | {"X-Croncord-Parts": "-"}):
            assert await levels(page_client.get(path, headers=headers)) == (200, {"DEBUG"})
    for path in ("/pulse", f"/runs/{run}/tail", f"/runs/{run}/output?once=1"):
        assert await levels(page_client.get(path)) == (200, {"DEBUG"})


async def test_a_tab_whose_session_has_ended_polls_at_debug(page_client, levels):
    page_client.client.session.cookie_jar.clear()
    assert await levels(page_client.client.get("/pulse", headers=REFRESH)) == (200, {"DEBUG"})
    assert await levels(page_client.client.get("/live", headers=STREAM)) == (200, {"DEBUG"})


@pytest.mark.parametrize("headers", [REFRESH, STREAM])
async def test_a_header_hides_no_change_download_api_call_or_error(
    page_client, backend, levels, headers
):
    await page_client.sign_in()
    await backend.job("backup")
    as_admin = headers | {"Authorization": f"Bearer {ADMIN_TOKEN}"}
    form = {"csrf_token": page_client.csrf, "name": "new", "script": "true"}
    for request, status in (
        (page_client.client.post("/jobs/check", data=form, headers=headers), 200),
        (page_client.get("/jobs/backup/export", headers=headers), 200),
        (page_client.get("/api/v1/jobs", headers=as_admin), 200),
        (page_client.get("/jobs/unknown", headers=headers), 404),
        (page_client.get("/runs/unknown/tail", headers=headers), 404),
    ):
        assert await levels(request) == (status, {"INFO"})
    page_client.client.session.cookie_jar.clear()
    assert await levels(page_client.get("/jobs", headers=headers)) == (303, {"INFO"})
