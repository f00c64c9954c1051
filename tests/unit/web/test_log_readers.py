"""The page, the download, the events, the search and the CLI show the same log."""

import html
import json
import re

import pytest

from croncord.protocol.log_frames import PREVIEW, SYSTEM, encode_frame, encode_gap
from croncord.protocol.ports import LogKey
from croncord.web.pages.runs import log_lines
from croncord.web.pages.runs.log_window import WINDOW_BYTES
from tests.support.log_samples import err, out
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

GAP = "[9 bytes of output are left out here]\n"
PREVIEWS = encode_frame(SYSTEM, b"Latest lines of 6 more bytes:\npay 2\n", 0, PREVIEW)
STORED_BY_0_7 = b"".join(
    encode_frame(SYSTEM, it, 0)
    for it in (b"log limit reached: the first 6 bytes\n", b"Latest lines after 6 more:\npay 2\n")
)
LOGS = {
    "whole": ([out("pay 1\n"), PREVIEWS, out("pay 2\n")], "pay 1\npay 2\n"),
    "whole-0.7": ([out("pay 1\npa"), STORED_BY_0_7, out("y 2\n")], "pay 1\npay 2\n"),
    "cut": ([out("pay 1\n"), PREVIEWS, encode_gap(9, 0), out("pay 2\n")], f"pay 1\n{GAP}pay 2\n"),
    "cut-in-a-line": (
        [out("pay 17"), STORED_BY_0_7, encode_gap(9, 0), out("34 EUR\n"), err("pay 2\n")],
        f"pay 17\n{GAP}34 EUR\npay 2\n",
    ),
    "gap-first": ([encode_gap(9, 0), out("pay 2\n")], f"{GAP}pay 2\n"),
}


async def store(backend, *frames, is_finished=True, **fields):
    await backend.job()
    run = (await backend.run()).id
    await backend.launch(run)
    key = LogKey(run, 1)
    backend.offsets[key] = await backend.logs.append(key, 0, b"".join(frames))
    if is_finished:
        await backend.finish(run, **fields)
    return run


@pytest.fixture
async def pages(backend):
    async with open_pages(backend) as pages:
        await pages.sign_in()
        yield pages


def rows(page):
    """Return the number and the text of each row; the number is empty if it shows none."""
    view = page.partition("data-log-view")[2].partition("</div>")[0]
    found = re.findall(r"<a(?: id=L(\d+) [^>]*>\d+|>)</a>(.*)", view)
    return [(number, html.unescape(text)) for number, text in found]


def link(page, word):
    return html.unescape(re.search(rf'href="([^"#]+)[^>]*>{word}<', page)[1])


@pytest.mark.parametrize("name", LOGS)
async def test_the_api_and_its_search_show_the_text(api, name):
    frames, text = LOGS[name]
    path = f"/api/v1/runs/{await store(api.backend, *frames)}/log"

    async def read(query="", **options):
        return await (await api.ask("GET", path + query, **options)).text()

    assert await read() == text
    assert int((await api.ask("HEAD", path)).headers["Content-Length"]) == len(text)
    assert (GAP in await read("?stream=stderr")) == (GAP in text)
    for count in range(1, 5):
        assert await read(f"?tail={count}") == "".join(text.splitlines(True)[-count:])
    events = re.findall(
        r"^data: (.*)", await read(headers={"Accept": "text/event-stream"}), re.MULTILINE
    )
    assert "".join(json.loads(it).get("text", "") for it in events) == text

    found = await (await api.ask("GET", "/api/v1/logs/search?q=pay")).json()
    assert [(it["line"], it["text"]) for it in found["items"]] == [
        (number, line) for number, line in enumerate(text.splitlines(), 1) if "pay" in line
    ]
    assert all(text[it["offset"] :].startswith(it["text"]) for it in found["items"])
    assert found["runs_partly_searched"] == (GAP in text)


@pytest.mark.parametrize("name", LOGS)
async def test_the_page_shows_the_text_with_its_line_numbers(pages, name):
    frames, text = LOGS[name]
    run = await store(pages.backend, *frames)
    page = await pages.text(f"/runs/{run}?find=pay+2")
    lines = text.splitlines()
    assert rows(page) == [(str(number), line) for number, line in enumerate(lines, 1)]
    assert ("Match 1 of 1 " in page, "Latest lines" in page) == (True, False)
    assert ("only the stored part" in page) == (GAP in text)
    for number, line in enumerate(lines, 1):
        page = await pages.text(f"/runs/{run}?at={text.index(line)}")
        assert re.findall(r'hit"><a id=L(\d+)', page) == [str(number)]
    assert ("1 cut log" in await pages.text("/logs?q=dropped")) == (GAP in text)


@pytest.mark.parametrize("name", LOGS)
def test_the_cli_prints_the_text(croncord, node, name):
    frames, text = LOGS[name]
    run = node.do(store(node.backend, *frames))
    assert croncord("run", "logs", run) == (0, text, "")
    assert croncord("run", "logs", "--tail", "2", run)[1] == "".join(text.splitlines(True)[-2:])
    assert ("1 cut log" in croncord("run", "search", "dropped")[2]) == (GAP in text)


def test_the_cli_prints_the_latest_preview_of_a_running_log(croncord, node):
    newer = encode_frame(SYSTEM, b"Latest lines:\npay 3\n", 0, PREVIEW)
    run = node.do(store(node.backend, out("pay 1\n"), PREVIEWS, newer, is_finished=False))
    assert croncord("run", "logs", run) == (0, "pay 1\n", "note: Latest lines:\nnote: pay 3\n")


async def test_the_search_finds_a_very_long_line_once_and_with_its_true_context(api):
    long = [out("x" * 60_000)] * 40
    run = await store(
        api.backend, out("first\nlong "), *long, out("NEE"), out("DLE"), *long, out("\nlast\n")
    )
    for text in ("NEEDLE", "xxx"):
        (hit,) = (await (await api.ask("GET", f"/api/v1/logs/search?q={text}&run={run}")).json())[
            "items"
        ]
        assert (hit["line"], hit["offset"], hit["text"][:7]) == (2, 6, "long xx")
        assert (hit["before"], hit["after"]) == (["first"], ["last"])
    (hit,) = (await (await api.ask("GET", "/api/v1/logs/search?q=last")).json())["items"]
    assert (hit["line"], hit["offset"]) == (3, 6 + 5 + 80 * 60_000 + 7)
    assert [it[:6] for it in hit["before"]] == ["first", "long x"]


async def test_a_running_log_shows_its_latest_preview_without_numbers(pages):
    newer = encode_frame(SYSTEM, b"Latest lines:\npay 3\n", 0, PREVIEW)
    run = await store(pages.backend, out("pay 1\n"), PREVIEWS, newer, is_finished=False)
    page = await pages.text(f"/runs/{run}")
    assert (rows(page), "pay 2" in page, "pay 3" in page) == ([("1", "pay 1")], False, True)
    await pages.backend.write(run, b"pay 2\n")
    place = re.search(r'data-place="([^"]+)"', page)[1]
    answer = await (await pages.get(f"/runs/{run}/output?from={place}&once=1")).text()
    event = json.loads(re.findall(r"^data: ?(.*)", answer, re.MULTILINE)[-1])
    assert ("id=L2 " in event["lines"], event["unfinished"]) == (True, "")


async def test_a_long_line_is_one_line_on_pages_of_a_limited_size(pages):
    long = "".join(f"{it:07}," for it in range(200_000))
    pieces = [out(long[at : at + 60_000]) for at in range(0, len(long), 60_000)]
    run = await store(pages.backend, out("first\n"), *pieces, out("\nlast\n"))
    expected = [("1", "first"), ("2", long), ("3", "last")]
    for query, onward in (("", "Load earlier lines"), ("?first=1", "Load later lines")):
        page, shown = await pages.text(f"/runs/{run}{query}"), []
        while True:
            assert len(page) < WINDOW_BYTES + 50_000
            shown = shown + rows(page) if query else rows(page) + shown
            if onward not in page:
                break
            page = await pages.text(link(page, onward))
        assert [number for number, _ in shown if number] == ["1", "2", "3"]
        assert "".join(text for _, text in shown) == "".join(text for _, text in expected)


@pytest.mark.parametrize(
    "query", ["", "?error", "?find=disk+FULL", "?first=150000", "?before=150000"]
)
async def test_a_page_makes_rows_only_of_the_lines_near_those_that_it_shows(
    pages, monkeypatch, query
):
    blocks = [
        out("".join(f"\x1b[1m{n}\x1b[m\r\n" for n in range(at, at + 2000)))
        for at in range(0, 200_000, 2000)
    ]
    blocks.insert(3, out("\x1b[31mERROR\x1b[m: disk full\n"))
    run = await store(pages.backend, *blocks, state="failed", error="ERROR: disk full")
    made, line = [], log_lines.Line
    monkeypatch.setattr(log_lines, "Line", lambda *it, **more: made.append(1) or line(*it, **more))
    page = await pages.text(f"/runs/{run}{query}")
    assert len(made) < 15_000
    assert all(text.startswith(("<span", "ERROR")) for _, text in rows(page))
    assert len(rows(page)) == 2000
    if "error" in query or "find" in query:
        assert re.findall(r'hit"><a id=L(\d+)', page) == ["6001"]
