"""The part of an output that a run's page holds."""

import html
import json
import re

import pytest

from tests.support.web.page_client import check_html, open_pages

pytestmark = pytest.mark.heavy

LINES = 6000


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await backend.job()
        text = b"".join(
            b"line %d%s\n" % (n, b" \x1b[31mNee\x1b[0mdle" if n % 1000 == 500 else b"")
            for n in range(1, LINES + 1)
        )
        page_client.run = await backend.ran("backup", text)
        await page_client.sign_in()
        yield page_client


def shown(page):
    return [int(number) for number in re.findall(r"<a id=L(\d+) ", page)]


def link(page, word):
    return re.search(rf'href="([^"]+)"[^>]*>{word}<', page)[1].replace("&amp;", "&").split("#")[0]


async def test_lines_are_numbered_from_the_first_and_lead_to_what_is_before_and_after(page_client):
    page = await page_client.text(f"/runs/{page_client.run}")
    check_html(page)
    assert (shown(page)[0], shown(page)[-1]) == (4001, 6000)
    page = await page_client.text(link(page, "Load earlier lines"))
    assert (shown(page)[0], shown(page)[-1]) == (2001, 4000)
    page = await page_client.text(link(page, "Load later lines"))
    assert (shown(page)[0], shown(page)[-1]) == (4001, 6000)
    page = await page_client.text(link(page, "Go to start"))
    assert (shown(page)[0], shown(page)[-1]) == (1, 2000)
    assert "Load earlier lines" not in page


async def test_finding_goes_through_all_lines_without_minding_case_or_colours(page_client):
    page = await page_client.text(f"/runs/{page_client.run}?find=needle")
    check_html(page)
    assert 'Match 1 of 6 for <strong class="wrap">needle</strong> (line 500)' in page
    assert shown(page)[0] == 497
    assert page.count('class="hit"') == 2, "the marked lines of this window: 500, 1500"
    page = await page_client.text(link(page, "Next"))
    assert 'Match 2 of 6 for <strong class="wrap">needle</strong> (line 1,500)' in page
    page = await page_client.text(link(page, "Previous"))
    assert 'Match 1 of 6 for <strong class="wrap">needle</strong> (line 500)' in page


async def test_what_is_not_there_is_said_and_the_end_is_shown(page_client):
    page = await page_client.text(f"/runs/{page_client.run}?find=<none>")
    check_html(page)
    assert "No matches for <strong" in page
    assert "&lt;none&gt;" in page
    assert shown(page)[-1] == LINES


@pytest.mark.parametrize(
    "query", ["first=99999", "first=-1", "first=x", "hit=0", "find=", "first="]
)
async def test_an_odd_url_shows_the_end(page_client, query):
    assert shown(await page_client.text(f"/runs/{page_client.run}?{query}"))[-1] == LINES


async def test_a_live_run_shows_its_progress_and_its_stream_continues_with_the_next_number(
    page_client,
):
    run = (await page_client.backend.run()).id
    await page_client.backend.launch(run)
    await page_client.backend.write(run, b"start\n::progress 40\nworking\n")
    page = await page_client.text(f"/runs/{run}")
    check_html(page)
    assert '<progress max="100" value="40"' in page
    place = re.search(r'data-place="([^"]+)"', page)[1]
    await page_client.backend.write(run, b"70%\nlast\n")
    answer = await page_client.get(f"/runs/{run}/output?from={place}&once=1")
    text = await answer.text()
    assert "id=L4 href=#L4" in text
    assert '"progress":70' in text
    await page_client.backend.finish(run)
    assert "<progress" not in await page_client.text(f"/runs/{run}")


async def test_matches_stay_highlighted_while_a_live_run_continues(page_client):
    run = (await page_client.backend.run()).id
    await page_client.backend.launch(run)
    await page_client.backend.write(run, b"R&D 1")
    page = await page_client.text(f"/runs/{run}?find=r%26d")
    stream, place = re.search(r'data-log="([^"]+)" data-place="([^"]+)"', page).groups()
    await page_client.backend.write(run, b"0\nsales\nR&D 2")
    answer = await page_client.get(f"{html.unescape(stream)}&from={place}&once=1")
    event = json.loads(re.findall(r"^data: ?(.*)", await answer.text(), re.MULTILINE)[-1])
    hits = re.findall(r'class="hit">(?:<a.*?</a>)?(.*)', event["lines"] + event["unfinished"])
    assert hits == ["R&amp;D 10", "R&amp;D 2"]


async def test_a_part_in_the_middle_is_not_mixed_with_what_comes_live(page_client):
    run = (await page_client.backend.run()).id
    await page_client.backend.launch(run)
    await page_client.backend.write(run, b"x\n" * 5000)
    page = await page_client.text(f"/runs/{run}?first=1")
    assert shown(page)[-1] == 2000
    assert "data-place" not in page
    page = await page_client.text(f"/runs/{run}?first=4000")
    assert shown(page)[-1] == 5000
    assert "data-place" in page
