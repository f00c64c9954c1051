"""Search over outputs as a page: it comes in parts, and says what it could not search."""

import re
from html import unescape

import pytest

from croncord.protocol.log_frames import STDOUT
from croncord.state.cluster.nodes import MarkNodes
from tests.support.backend.services import STDERR
from tests.support.web.page_client import check_html, open_pages

pytestmark = pytest.mark.heavy


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await backend.job("backup")
        await backend.job("sync")
        page_client.older = await backend.ran("backup", b"starting\nerror: <disk> full\ndone\n")
        page_client.newer = await backend.ran("sync", b"ERROR one\nerror: again\n")
        await page_client.sign_in()
        yield page_client


def links(page):
    return [unescape(href) for href in re.findall(r'<li><a href="([^"]+)" aria-label="Line', page)]


async def test_hits_come_newest_run_first_and_lead_to_their_lines(page_client):
    page = await page_client.text("/logs?q=error%3A")
    check_html(page)
    assert page.index("again") < page.index("&lt;disk&gt; full")
    assert "2 logs searched" in page
    assert "<mark>error:</mark> &lt;disk&gt; full" in page
    newest, oldest = links(page)
    assert newest.startswith(f"/runs/{page_client.newer}?")
    shown = await page_client.text(oldest.split("#")[0])
    check_html(shown)
    marked = re.findall(r'<span class="hit">.*?</span>', shown, re.DOTALL)
    assert len(marked) == 1
    assert "full" in marked[0]


async def test_two_lines_around_a_hit_are_shown_once_and_gaps_between_them_are_marked(page_client):
    text = "".join(f"line {n}\n" for n in range(1, 21)).replace("line 7", "<b> 7 needle")
    await page_client.backend.ran(
        "backup", text.replace("line 8", "a needle").encode() + b"needle\n"
    )
    page = await page_client.text("/logs?q=needle")
    check_html(page)
    lines = re.search(r'<ul class="lines">(.*?)</ul>', page, re.DOTALL)[1]
    assert re.findall(r'">(\d+)</a>', lines) == ["7", "8", "21"]
    assert re.findall(r"<span>(\d+)</span>", lines) == ["5", "6", "9", "10", "19", "20"]
    assert re.findall(r"data-gap><span>(\d+)", lines) == ["10"]
    assert "&lt;b&gt; 7 <mark>needle</mark>" in lines


NARROWER = {
    "q=error&regex=true": 2,
    "q=(%3Fi)error&regex=true": 3,
    "q=error&job=sync": 1,
    "q=error&job=nothing-like-it": 0,
    "q=error&node=n2": 0,
    "q=error&stream=stderr": 0,
    "q=error&since=2000-01-01&until=2090-01-01T00:00Z": 2,
    "q=error&since=2090-01-01": 0,
    "q=.": 0,
}


@pytest.mark.usefixtures("fixed_date")
async def test_text_job_node_stream_and_time_narrow_it(page_client):
    for query, hits in NARROWER.items():
        page = await page_client.text(f"/logs?{query}&case=true")
        check_html(page)
        assert len(links(page)) == hits, query
        assert ("No matching lines." in page) == (hits == 0), query


async def test_one_run_its_job_and_everything_are_a_click_apart(page_client):
    page = await page_client.text(f"/logs?q=error&run={page_client.older}")
    check_html(page)
    assert len(links(page)) == 1
    chips = re.search('<nav class="chips".*?</nav>', page, re.DOTALL)[0]
    assert re.findall(r">([^<\n]+)</a>", chips) == [
        "This run",
        "All runs of backup",
        "All jobs",
    ]
    everything = unescape(re.findall('href="([^"]+)"', chips)[-1])
    assert len(links(await page_client.text(everything))) == 3


WRONG = {
    "q=(&regex=true": "is not a valid regular expression",
    f"q={'x' * 501}": "must be a single line of 1 to 500 characters",
    "q=x&since=soon": "is not a time such as 2027-01-31",
    "q=x&cursor=nonsense": "is not a valid search cursor",
}


async def test_what_is_wrong_is_said_and_what_was_typed_stays(page_client):
    for query, said in WRONG.items():
        page = await page_client.text(f"/logs?{query}", status=422)
        check_html(page)
        assert said in page
        assert f'value="{query.split("&")[0][2:]}"' in page


async def test_an_unknown_run_is_a_page_too(page_client):
    page = await page_client.text(f"/logs?q=x&run={'0' * 24}", status=404)
    check_html(page)
    assert f"Run &#39;{'0' * 24}&#39; not found" in page


async def test_more_hits_than_a_page_continue_and_none_is_listed_twice(page_client):
    lines = b"".join(b"needle %d\n" % number for number in range(150))
    await page_client.backend.ran("backup", lines)
    first = await page_client.text("/logs?q=needle")
    check_html(first)
    onward = unescape(re.search('rel="next" href="([^"]+)"', first)[1])
    second = await page_client.text(onward)
    assert (len(links(first)), len(links(second))) == (100, 50)
    assert not set(links(first)) & set(links(second))
    assert 'rel="next"' not in second


async def test_a_node_that_is_down_is_named(page_client, backend):
    at, term = backend.clock.now(), backend.replica.state.term
    await backend.do(MarkNodes(at=at, term=term, down=("n2",)))
    page = await page_client.text("/logs?q=error")
    check_html(page)
    assert "n2 did not respond." in page


async def test_the_line_is_found_among_two_streams_that_end_anywhere(page_client, backend):
    run = await backend.run("backup")
    await backend.launch(run.id)
    for data, stream in (
        (b"out 1\nout ", STDOUT),
        (b"err 1 and a long word\nerr", STDERR),
        (b"2\n", STDOUT),
        (b" 2\nneedle here\n", STDERR),
    ):
        await backend.write(run.id, data, stream=stream)
    await backend.finish(run.id)
    for query in ("", "&stream=stderr"):
        (href,) = links(await page_client.text(f"/logs?q=needle{query}"))
        page = await page_client.text(href.split("#")[0])
        marked = re.findall(r'<span class="e hit">.*?</span>', page, re.DOTALL)
        assert len(marked) == 1
        assert "needle here" in marked[0]


async def test_the_form_alone_says_what_it_does(page_client):
    page = await page_client.text("/logs")
    check_html(page)
    assert "Enter a text, such as an error message" in page


@pytest.mark.parametrize(
    ("query", "marked"),
    [
        ("q=error&job=SYN", ["ERROR", "error"]),
        ("q=ERROR&case=true", ["ERROR"]),
        ("q=error&tag=eu", ["Error"]),
        ("q=(überlauf", ["(Überlauf"]),
        ("q=error&until=1h", []),
    ],
)
async def test_search_ignores_case_by_default_and_applies_filters(page_client, query, marked):
    await page_client.backend.job("import", tags=["eu"])
    await page_client.backend.ran("import", "Error (Überlauf)\n".encode())
    page = await page_client.text(f"/logs?{query}")
    assert re.findall("<mark>(.*?)</mark>", page) == marked
    main = page.partition("<main")[2].partition("</main>")[0]
    assert "data-live-region" not in main, "each refresh would repeat the search"
