"""Pages of lists stay small however much there is."""

import pytest

from tests.support.backend.many_jobs import LONG, crowd
from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.web.page_client import check_html, open_pages

LARGEST = 150_000
PATHS = [
    "/",
    "/jobs",
    "/jobs?state=failed",
    "/jobs?sort=last_run",
    "/runs",
    "/runs?state=failed",
    "/audit",
    "/day",
    "/schedule",
    "/find?q=copies",
    "/nodes",
    "/cluster",
    f"/jobs/{(LONG % 1).replace(' ', '%20')}",
]


@pytest.mark.full
@pytest.mark.heavy
async def test_no_page_of_a_list_is_over_150_kb_with_long_names_and_uneven_strips(backend):
    assert await crowd(backend, 1000, strips=90) == 1000
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        for path in PATHS:
            page = await page_client.text(path)
            check_html(page)
            assert len(page.encode()) < LARGEST, path
            assert path != "/jobs" or page.count('class="strip"') == 60


@pytest.mark.heavy
async def test_no_page_is_over_150_kb_with_500_nodes(backend):
    await backend.job()
    crowd_of_nodes(backend, 500)
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        for path in (
            *("/", "/jobs", "/jobs/new", "/jobs/backup/run", "/runs", "/logs", "/find?q=web"),
            *("/nodes", "/nodes?group=label%3Arack", "/nodes?label=rack%3Dr03", "/cluster"),
        ):
            page = await page_client.text(path)
            check_html(page)
            assert len(page.encode()) < LARGEST, path
