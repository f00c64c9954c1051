import re

import pytest

from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy


async def test_a_few_letters_lead_to_jobs_pages_nodes_and_runs(page_client):
    await page_client.backend.job("nightly backup")
    run = await page_client.backend.ran("nightly backup")
    await page_client.sign_in("operator")
    page = await page_client.text("/find?q=back")
    check_html(page)
    assert 'href="/jobs/nightly%20backup"' in page.split("data-found", 2)[1]
    assert 'href="/nodes#node-n2"' in await page_client.text("/find?q=n2")
    assert f'href="/runs/{run}"' in await page_client.text(f"/find?q={run}")
    assert "No matches." in await page_client.text("/find?q=zzz")


async def test_more_jobs_than_are_shown_are_one_link_away(page_client):
    for number in range(12):
        await page_client.backend.job(f"backup-{number}")
    await page_client.sign_in()
    page = await page_client.text("/find?q=backup")
    assert '<a href="/jobs?q=backup">4 more jobs</a>' in page


async def test_a_viewer_is_not_sent_where_nothing_may_be_done(page_client):
    await page_client.sign_in("viewer")
    assert "/jobs/new" not in await page_client.text("/find")


async def test_a_node_among_hundreds_is_found_on_the_list_that_shows_it(page_client):
    crowd_of_nodes(page_client.backend, 100)
    await page_client.sign_in()
    page = await page_client.text("/find?q=web-09")
    name = "web-097.fra.shop.example"
    assert f'href="/nodes?q={name}#node-{name}"' in page
    assert 'href="/nodes?q=web-09"' in page
    assert f'id="node-{name}"' in await page_client.text(f"/nodes?q={name}")


async def results(page_client, typed):
    page = await page_client.text(f"/find?q={typed}")
    return re.findall(r'<a href="([^"]+)"><span class="wrap">', page)


async def test_usual_terms_find_their_page_before_jobs_that_mention_them(page_client):
    pages = {
        "secret": "/settings/secrets",
        "user": "/settings/users",
        "token": "/settings/tokens",
        "notification": "/settings/notifications",
        "slack": "/settings/notifications",
        "schedule": "/schedule",
        "dag": "/workflows",
        "holiday": "/calendars",
        "crontab": "/jobs/import",
        "openapi": "/help",
    }
    await page_client.backend.job("user-sync", description=" ".join(pages), tags=["billing"])
    await page_client.sign_in("admin")
    assert {term: (await results(page_client, term))[0] for term in pages} == pages
    assert (await results(page_client, "webhook"))[:2] == ["/help", "/settings/notifications"]
    assert (await results(page_client, "billing"))[:2] == ["/jobs?tag=billing", "/jobs/user-sync"]


async def test_every_page_offered_to_a_viewer_opens(page_client):
    await page_client.sign_in("viewer")
    offered = await results(page_client, "")
    assert "/audit" in offered
    assert "/settings/users" not in offered
    for path in offered:
        assert (await page_client.get(path)).status == 200, path
