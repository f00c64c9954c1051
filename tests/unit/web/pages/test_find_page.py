import re

from many_nodes import crowd_of_nodes
from page_visitor import check_html


async def test_a_few_letters_lead_to_jobs_pages_nodes_and_runs(visitor):
    await visitor.office.job("nightly backup")
    run = await visitor.office.ran("nightly backup")
    await visitor.sign_in("operator")
    page = await visitor.text("/find?q=back")
    check_html(page)
    assert 'href="/jobs/nightly%20backup"' in page.split("data-found", 2)[1]
    assert 'href="/nodes#node-n2"' in await visitor.text("/find?q=n2")
    assert f'href="/runs/{run}"' in await visitor.text(f"/find?q={run}")
    assert "No matches." in await visitor.text("/find?q=zzz")


async def test_more_jobs_than_are_shown_are_one_link_away(visitor):
    for number in range(12):
        await visitor.office.job(f"backup-{number}")
    await visitor.sign_in()
    page = await visitor.text("/find?q=backup")
    assert '<a href="/jobs?q=backup">4 more jobs</a>' in page


async def test_a_viewer_is_not_sent_where_nothing_may_be_done(visitor):
    await visitor.sign_in("viewer")
    assert "/jobs/new" not in await visitor.text("/find")


async def test_a_node_among_hundreds_is_found_on_the_list_that_shows_it(visitor):
    crowd_of_nodes(visitor.office, 100)
    await visitor.sign_in()
    page = await visitor.text("/find?q=web-09")
    name = "web-097.fra.shop.example"
    assert f'href="/nodes?q={name}#node-{name}"' in page
    assert 'href="/nodes?q=web-09"' in page
    assert f'id="node-{name}"' in await visitor.text(f"/nodes?q={name}")


async def results(visitor, typed):
    page = await visitor.text(f"/find?q={typed}")
    return re.findall(r'<a href="([^"]+)"><span class="wrap">', page)


async def test_usual_terms_find_their_page_before_jobs_that_mention_them(visitor):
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
    await visitor.office.job("user-sync", description=" ".join(pages), tags=["billing"])
    await visitor.sign_in("admin")
    assert {term: (await results(visitor, term))[0] for term in pages} == pages
    assert await results(visitor, "webhook") == ["/help", "/settings/notifications"]
    assert await results(visitor, "billing") == ["/jobs?tag=billing", "/jobs/user-sync"]


async def test_every_page_offered_to_a_viewer_opens(visitor):
    await visitor.sign_in("viewer")
    offered = await results(visitor, "")
    assert "/audit" in offered
    assert "/settings/users" not in offered
    for path in offered:
        assert (await visitor.get(path)).status == 200, path
