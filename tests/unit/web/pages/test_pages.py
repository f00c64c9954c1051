import re

import pytest

from tests.support.backend.services import STDERR
from tests.support.web.page_client import check_html
from tests.support.web.page_states import PAGES

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize("path", [*PAGES, "/jobs?q=nothing", "/runs?state=failed&node=n1"])
async def test_every_page_is_sound_html_without_anything_inline(page_client, path):
    await page_client.backend.job("nightly backup")
    await page_client.backend.ran("nightly backup", b"\x1b[31mred\x1b[0m <b>\n")
    await page_client.sign_in()
    html = await page_client.text(path)
    check_html(html)
    assert html.count("<h1") == 1


async def test_a_runs_output_is_in_the_page_escaped_and_coloured(page_client):
    await page_client.backend.job()
    run = await page_client.backend.run()
    await page_client.backend.launch(run.id)
    await page_client.backend.write(run.id, b"\x1b[32mok\x1b[0m <script>alert(1)</script>\n")
    await page_client.backend.write(run.id, b"oh \xff\x00 no\n", stream=STDERR)
    await page_client.backend.finish(run.id, "failed")
    await page_client.sign_in()
    page = await page_client.text(f"/runs/{run.id}")
    check_html(page)
    assert '<span class="f2">ok</span> &lt;script&gt;alert(1)&lt;/script&gt;' in page
    assert re.search('<span class="e"><a [^>]*>2</a>oh \ufffd\u2400 no\n</span>', page)
    assert "<strong>1</strong>" in page
    assert "End of logs." in page


async def test_a_long_output_shows_its_end_and_on_demand_its_beginning(page_client):
    await page_client.backend.job()
    lines = [
        b"".join(b"line %d\n" % n for n in range(start, start + 500))
        for start in range(0, 6000, 500)
    ]
    run = await page_client.backend.ran("backup", *lines)
    await page_client.sign_in()
    page = await page_client.text(f"/runs/{run}")
    assert "line 5999\n" in page
    assert "line 3999\n" not in page
    page = await page_client.text(f"/runs/{run}?first=1")
    assert "line 0\n" in page
    assert "line 2000\n" not in page


async def test_live_output_comes_as_events_that_can_be_resumed(page_client):
    await page_client.backend.job()
    run = await page_client.backend.run()
    await page_client.backend.launch(run.id)
    await page_client.backend.write(run.id, b"one\ntwo\nthr")
    await page_client.sign_in()
    page = await page_client.text(f"/runs/{run.id}")
    place = re.search(r'data-place="([^"]+)"', page)[1]
    assert re.search(r"1</a>one\n<a [^>]*>2</a>two\n", page)
    stream = await page_client.get(f"/runs/{run.id}/output?from={place}")
    assert stream.content_type == "text/event-stream"
    await page_client.backend.write(run.id, b"ee\nfour\n")
    await page_client.backend.finish(run.id)
    text = (await stream.content.read()).decode()
    assert text.count("3</a>three\\n") == 1
    assert "one\\n" not in text
    assert "event: end" in text
    last = re.findall(r"^id: (\S+)$", text, re.MULTILINE)[-1]
    again = await page_client.get(f"/runs/{run.id}/output", headers={"Last-Event-ID": last})
    assert "event: lines" not in (await again.content.read()).decode()


async def test_the_drain_and_pause_buttons_do_what_they_say(page_client):
    await page_client.sign_in()
    assert (await page_client.post("/nodes/n2/drain")).headers["Location"] == "/nodes"
    assert "Draining n2." in await page_client.text("/nodes")
    page = await page_client.text("/nodes")  # without the one-time message
    assert "Draining" in page
    assert 'action="/nodes/n2/undrain"' in page
    await page_client.post("/nodes/n2/undrain")
    await page_client.post("/cluster/pause")
    assert "The cluster is paused: scheduled runs are skipped, and" in await page_client.text(
        "/cluster"
    )
    await page_client.post("/cluster/resume")
    assert "The cluster is paused" not in await page_client.text("/cluster")


async def test_the_theme_and_the_kind_of_times_are_kept_by_the_server(page_client):
    await page_client.backend.job("berlin", timezone="Europe/Berlin", schedule="30 2 * * *")
    await page_client.sign_in()
    page_client.live_in("Europe/Berlin")
    assert '<html lang="en">' in await page_client.text("/")
    answer = await page_client.post("/preferences", theme="dark", next="/jobs/berlin")
    assert answer.headers["Location"] == "/jobs/berlin"
    page = await page_client.text("/jobs/berlin")
    assert '<html lang="en" data-theme="dark">' in page
    assert "02:30:00 C" in page
    await page_client.post("/preferences", times="utc")
    page = await page_client.text("/jobs/berlin")
    assert "02:30:00 C" not in page
    await page_client.post("/preferences", theme="<odd>")
    assert '<html lang="en" data-theme="dark">' in await page_client.text("/")


async def test_assets_may_be_cached_for_a_year_under_a_url_with_their_hash(page_client):
    page = await page_client.text("/login")
    for path in re.findall(r'"(/static/[^"#]+)', page):
        answer = await page_client.get(path)
        assert answer.status == 200, path
        assert "immutable" in answer.headers["Cache-Control"]
    old = re.sub(r"/static/\w+/", "/static/0123/", path)
    assert (await page_client.get(old)).headers["Cache-Control"] == "no-cache"
    assert (await page_client.get("/static/0123/passwd")).status == 404


async def test_a_missing_page_a_missing_job_and_a_wrong_method_are_shown_as_pages(page_client):
    await page_client.backend.job("backup")
    await page_client.sign_in()
    for path, words in (
        ("/nowhere", "No page or endpoint exists at this URL"),
        ("/jobs/backpu", "Did you mean backup?"),
        ("/runs/" + "0" * 24, f"Run &#39;{'0' * 24}&#39; not found"),
    ):
        page = await page_client.text(path, status=404)
        check_html(page)
        assert words in page
    assert (await page_client.get("/jobs/backup/unmute")).status == 405


@pytest.mark.parametrize(
    "fields",
    [
        {"after": [{"job": "first", "on": "always"}]},
        {"after": [{"job": "first"}, {"job": "second"}], "after_mode": "all"},
        {"parameters": [{"name": "DAY", "kind": "date"}]},
        {"limits": {"files_bytes": 0}},
        {"retries": {"count": 1}, "locks": ["disk:2"], "expect_within_seconds": 60},
        {"target": {"every_node": True}, "notify": {"muted": True}},
    ],
    ids=" ".join,
)
async def test_a_job_shows_whichever_of_its_fields_are_as_usual(page_client, fields):
    for name in ("first", "second"):
        await page_client.backend.job(name)
    await page_client.backend.job("third", **fields)
    await page_client.sign_in()
    for path in ("", "/edit", "/run", "/versions/1"):
        check_html(await page_client.text(f"/jobs/third{path}"))


async def test_pages_list_a_held_run_with_its_cause(page_client):
    backend = page_client.backend
    await backend.job("first")
    await backend.job("step", after=["first"])
    await page_client.sign_in()
    await page_client.post("/cluster/pause")
    await backend.ran("first")
    (held,) = backend.replica.state.open_runs.values()
    for path in ("/", "/jobs/step", f"/runs/{held.id}"):
        text = await page_client.text(path)
        assert "held until the cluster is resumed" in text, path
        assert "the cluster was paused" not in text, path
