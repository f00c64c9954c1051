"""The manual at `/docs/`, and the product's links to it."""

import ast
import html
import re
from datetime import UTC, datetime

import pytest
from yarl import URL

from croncord.domain.jobs.field_groups import GROUPS
from croncord.domain.runs.lifecycle import Reason
from croncord.protocol.capability_faults import FAULT_CHECKS
from croncord.state.notifications.channels import SetPublicUrl
from croncord.text.manual import check_link, installed_file, reason_link
from croncord.web.manual.markdown import render
from croncord.web.manual.search import Index
from croncord.web.manual.sources import Source, Sources
from tests import ROOT
from tests.support.backend.leaderless_replica import NO_LEADER, Cut
from tests.support.backend.services import Backend
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

SOURCES = Sources(ROOT)
PRODUCT = [it for it in (ROOT / "croncord").rglob("*") if it.suffix in {".py", ".html", ".js"}]


def article(page):
    return re.search(r"<article>(.*)</article>", page, re.DOTALL)[1]


def links_in(text):
    return [html.unescape(it) for it in re.findall(r'(?:href|src)="([^"]*)"', text)]


async def broken(page_client, links):
    """Return the links that do not lead to a page or file, or to an element of that page."""
    found, ids = [], {}
    for link in sorted(links):
        path, _, anchor = link.partition("#")
        if path not in ids:
            response = await page_client.get(path)
            text = (await response.read()).decode(errors="replace")
            ids[path] = {"", *re.findall(r' id="([^"]+)"', text)} if response.status == 200 else ()
        if anchor not in ids[path]:
            found.append(link)
    return found


def check_names():
    """Return the names of the checks of `croncord doctor`, as its source code gives them."""
    names = {*FAULT_CHECKS, "consistency", "worker keys"}
    for path in PRODUCT:
        if path.suffix == ".py" and "HealthCheck(" in (text := path.read_text()):
            for call in ast.walk(ast.parse(text)):
                called = getattr(getattr(call, "func", None), "id", "")
                if called in {"HealthCheck", "_Cause", "_differing"}:
                    name = call.args[2 if called == "_differing" else 0]
                    names.add(getattr(name, "value", None))
    return {it for it in names if isinstance(it, str)}


@pytest.mark.full
async def test_every_page_is_reached_from_the_first_and_every_link_works(page_client):
    seen, todo, links = set(), {"/docs/"}, set()
    while todo:
        seen.add(path := todo.pop())
        page = await page_client.text(path)
        assert " style=" not in article(page), "the content security policy forbids it"
        own = {str(URL(path).join(URL(it))) for it in links_in(article(page)) if "://" not in it}
        links |= own
        todo |= {it.partition("#")[0] for it in own if not URL(it).suffix} - seen
    assert seen == {f"/docs/{name}" for name in SOURCES.pages}
    assert await broken(page_client, links) == []


@pytest.mark.full
async def test_every_link_from_the_product_leads_to_its_section(page_client):
    named = {
        link
        for path in PRODUCT
        for link in re.findall(r"(?<![\w.])/docs/[\w/-]*(?:#[\w-]+)?", path.read_text())
    }
    assert {"/docs/start/scripts", "/docs/secure/tls#replacing-the-ca"} <= named
    checks = check_names()
    assert {"quorum", "grants", "job users", "versions"} <= checks
    links = {*named, *map(reason_link, Reason), *map(check_link, checks)}
    await page_client.sign_in("operator")
    in_form = {it for it in links_in(await page_client.text("/jobs/new")) if "/docs/" in it}
    assert {f"/docs/{it.page}" for group in GROUPS for it in group.sections} <= in_form
    assert await broken(page_client, links | in_form) == []
    assert installed_file("/docs/secure/tls#replacing-the-ca").is_file()


def test_the_product_names_no_page_by_an_old_path():
    old = re.compile(r"(?<![/\w])docs/[a-z-]+\.md")
    assert [path.name for path in PRODUCT if old.search(path.read_text())] == []


async def test_the_manual_needs_no_sign_in_and_no_leader(tmp_path):
    backend = await Backend.open(tmp_path, replica=Cut("n1"))
    backend.replica.state_of_things = NO_LEADER
    async with open_pages(backend) as page_client:
        page = await page_client.text("/docs/start/scripts")
        found = await page_client.text("/docs/search?q=shebang")
    await backend.close()
    assert "Write scripts</h1>" in page
    assert '<a href="/docs/start/scripts" aria-current="page">' in page
    assert "/docs/start/scripts" in article(found)


async def test_links_stay_below_the_public_path(backend):
    url = "https://cron.example/tools/cron"
    await backend.replica.propose(SetPublicUrl(at=datetime.now(UTC), by="node:n1", url=url))
    async with open_pages(backend) as page_client:
        path = "/tools/cron/docs/jobs/web-ui"
        page = await (await page_client.get(path, headers={"Host": "localhost"})).text()
    links = {URL(path).join(URL(it)).path for it in links_in(page)}
    assert "/tools/cron/docs/screenshots/jobs.png" in links
    assert [it for it in links if not it.startswith("/tools/cron/")] == []


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("/docs", "/docs/"),
        ("/docs/README.md", "/docs/"),
        ("/docs/jobs/logs.md", "/docs/jobs/logs"),
    ],
)
async def test_file_names_are_redirected(page_client, old, new):
    assert (await page_client.get(old)).headers["Location"] == new


@pytest.mark.parametrize(
    "name", ["internals/architecture", "make_reference.py", "..%2Fsetup.py", "screenshots/make.py"]
)
async def test_only_the_manual_is_served(page_client, name):
    assert "Page not found" in await page_client.text(f"/docs/{name}", status=404)


async def test_an_unknown_page_suggests_sections(page_client):
    page = await page_client.text("/docs/time-zones", status=404)
    assert "/docs/start/schedules#time-zones" in links_in(article(page))[:3]


@pytest.mark.parametrize(
    ("question", "page"),
    [
        ("What replaces MAILTO?", "reference/adoption"),
        ("is .bashrc read", "start/scripts"),
        ("How do I undo a delete?", "jobs/editing"),
        ("read only user", "secure/users"),
        ("get previous script back", "jobs/editing"),
        ("forgot admin password", "secure/users"),
        ("ssh tunnel", "start/install"),
        ("virtualen", "start/scripts"),
        ("retrying", "jobs/retries"),
    ],
)
async def test_a_question_finds_its_guide_among_the_first_results(page_client, question, page):
    found = await page_client.text(str(URL("/docs/search").with_query(q=question)))
    assert f"/docs/{page}" in [it.partition("#")[0] for it in links_in(article(found))[:3]]


def test_words_that_a_section_does_not_use_find_it_first():
    index = Index(SOURCES)
    expected = {
        "how long is history kept": "/docs/jobs/logs#retention",
        "CRONCORD_NODE": "/docs/reference/scripts#script-variables",
        "maintenance window": "/docs/jobs/calendars",
        "snooze": "/docs/jobs/pausing#muting",
        "alert after N failures": "/docs/reference/alerts#getting-fewer-messages",
        "flapping": "/docs/reference/alerts#updates-and-reminders",
    }
    assert {it: index.search(it, 1)[0].link for it in expected} == expected


@pytest.mark.parametrize("typed", ['"', "a AND", "NEAR(", "*", "page:", "\0", "<b>x", "é " * 500])
async def test_search_text_stays_text(page_client, typed):
    page = await page_client.text(str(URL("/docs/search").with_query(q=typed)))
    assert "<b>" not in page


@pytest.mark.full
async def test_every_search_result_leads_to_its_section(page_client):
    found = Index(SOURCES).search("croncord job node run the", limit=10_000)
    assert len(found) > 300
    assert await broken(page_client, {it.link for it in found}) == []


async def test_the_command_palette_finds_headings(page_client):
    await page_client.sign_in("viewer")
    assert "/docs/start/schedules#time-zones" in links_in(await page_client.text("/find?q=time+zo"))


async def test_an_error_links_to_its_page(page_client):
    await page_client.sign_in("viewer")
    response = await page_client.get("/settings/users")
    assert response.status == 403
    assert response.headers["Link"] == '</docs/secure/users#roles>; rel="help"'
    assert "/docs/secure/users#roles" in links_in(await response.text())


def test_markup_in_a_page_stays_text_and_rows_have_anchors():
    sources = Sources(ROOT)
    text = (
        "# A\n\n<script>x</script> [code](../setup.py)\n\n| Name | N |\n|---|--:|\n| `a b` | 1 |\n"
    )
    sources.pages["a"] = Source("docs/a.md", text)
    page = render(sources, "a").html
    assert "&lt;script&gt;x&lt;/script&gt; <a>code</a>" in page
    assert '<tr id="a-b">' in page
    assert '<td data-label="N" class="num">1</td>' in page
