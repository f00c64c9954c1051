"""The pages that list, adopt and release entries, and what the pages of jobs say about them."""

import asyncio
import html
import re

import pytest
from msgspec.structs import replace

from croncord.features.discovery import operations as ops
from croncord.features.discovery.hosts import NoReply
from croncord.features.discovery.messages import Result
from croncord.state.adoptions.table import ADOPTIONS
from tests.support.backend.listed_hosts import ListedHosts, finish_moves
from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.web.page_client import check_html, on_one_line, open_pages, refused

pytestmark = pytest.mark.heavy

LARGEST = 150_000
MARKUP = '<img src=x onerror="alert(1)">'


@pytest.fixture
async def hosts(backend, page_client):
    await page_client.sign_in()
    return ListedHosts(backend)


@pytest.fixture
async def adopted(hosts, page_client):
    """The ID of the entry that the job `report` has adopted."""
    entry = hosts.add("n1", "report")
    await move(page_client, f"/discover/adopt?id={entry}")
    return entry


def words(page):
    check_html(page)
    main = on_one_line(page.replace("\n", " ")).partition("<main")[2].partition("<footer")[0]
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", main)).split())


def link(page, label):
    links = re.findall(
        r'<a [^>]*?href="([^"]*)"[^>]*>(.*?)</a>', page.partition("<main")[2], re.DOTALL
    )
    return html.unescape(next(href for href, text in links if label in text))


async def read(page_client, path, status=200):
    answer = await page_client.get(path)
    assert answer.status == status, path
    return await answer.text()


def entries_of(preview):
    """Return the form's entries as a browser sends them."""
    value = re.search(r'name="entries" value="([^"]*)"', preview)[1]
    return html.unescape(value).replace("\n", "\r\n")


async def confirm(page_client, path, **fields):
    """Preview and confirm, and return the path of the progress page."""
    entries = entries_of(await read(page_client, path))
    answer = await page_client.post(path, entries=entries, **fields)
    assert answer.status == 303, words(await answer.text())
    return answer.headers["Location"]


async def move(page_client, path, **fields):
    progress = await confirm(page_client, path, **fields)
    await finish_moves(page_client.backend)
    return progress


def phases(backend):
    return sorted((it.node, it.phase) for it in ADOPTIONS.of(backend.replica.state).values())


async def test_the_preview_says_that_messages_wait(hosts, page_client):
    page = await read(page_client, f"/discover/adopt?id={hosts.add('n1', 'report')}")
    assert "its alerts and output wait while the node is cut off" in words(page)


async def test_equal_entries_share_a_row_that_leads_to_their_nodes(hosts, page_client):
    first, second = hosts.add("n1", "rotate"), hosts.add("n2", "rotate")
    await move(page_client, f"/discover/adopt?id={first}")
    page = await read(page_client, "/discover")
    assert words(page).count("rotate") == 1
    assert "as root Unmanaged 1 Adopted 1 2 nodes n1, n2 At 03:17 every day" in words(page)
    assert "17 3 * * *" in words(page)
    assert "Adopt 1… Release 1…" in words(page)
    assert entries_of(await read(page_client, link(page, "Adopt 1"))).split()[1:] == [second]
    nodes = await read(page_client, link(page, "2 nodes"))
    assert re.findall(r'name="id" value="([^"]*)"', nodes) == [first, second]
    assert link(nodes, "rotate") == "/jobs/rotate"


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", ["report", "sweep", "mirror"]),
        ("q=SWE+n1", ["sweep"]),
        ("node=n2", ["mirror"]),
        ("user=ada", ["sweep"]),
        ("state=unsupported", ["mirror"]),
        ("system=true&node=n1", ["report", "sweep", "e2scrub"]),
    ],
)
async def test_filters_apply_to_the_list_and_to_select_all(hosts, page_client, query, expected):
    hosts.add("n1", "report")
    hosts.add("n1", "sweep", user="ada")
    hosts.add("n1", "e2scrub", package="e2fsprogs")
    hosts.add("n2", "mirror", obstacle="anacron runs it")
    page = await read(page_client, f"/discover?{query}")
    assert re.findall(r'<code id="c\d+">(\w+)', page) == expected
    assert ("Show 1 entry of packages" in page) == (not query)
    assert ("Hide the entries of packages" in page) == ("system" in query)
    preview = await read(page_client, f"/discover/adopt?all=1&{query}")
    assert re.findall(r"<b>(\w+)</b>", preview) == [it for it in expected if it != "mirror"]
    assert ("1 selected entry is left out" in preview) == ("mirror" in expected)


@pytest.mark.parametrize(
    ("query", "label", "expected"),
    [
        ("", "Adopt all…", ["report", "sweep", "mirror"]),
        ("node=n1", "Adopt whole host…", ["report", "sweep"]),
        ("node=n1&q=sweep", "Adopt all matching…", ["sweep"]),
    ],
)
async def test_the_primary_button_previews_the_listed_entries(
    hosts, page_client, query, label, expected
):
    for node, name in (("n1", "report"), ("n1", "sweep"), ("n2", "mirror")):
        hosts.add(node, name)
    page = await read(page_client, f"/discover?{query}")
    assert re.findall(r"<b>(\w+)</b>", await read(page_client, link(page, label))) == expected


async def test_only_refresh_skips_the_cache(hosts, page_client):
    assert "have no cron jobs or timers" in await read(page_client, "/discover")
    hosts.add("n1", "report")
    page = await read(page_client, "/discover?q=report")
    assert (hosts.scans, "No entries match" in page) == (2, True)
    assert "data-live-region" not in page.partition("<main")[2].partition("</main>")[0]
    answer = await page_client.get(link(page, "Refresh"))
    assert answer.headers["Location"] == "/discover?q=report"
    assert "report /etc/cron.d/app:1" in words(await read(page_client, "/discover?q=report"))
    assert hosts.scans == 4


@pytest.mark.parametrize(
    ("reply", "said"),
    [
        (NoReply("unreachable", "it timed out"), "Not listed: n1 , n2 It timed out. Refresh"),
        ({"gaps": ("cannot read /var/spool",)}, "Partly listed: n1 , n2 Cannot read /var/spool."),
        ({"is_off": True, "gaps": ("it is off",)}, "Not listed: n1 , n2 It is off. To list"),
    ],
)
async def test_incomplete_list_does_not_look_empty(hosts, page_client, reply, said):
    hosts.replies = dict.fromkeys(("n1", "n2"), reply)
    text = words(await read(page_client, "/discover"))
    assert said in text
    assert "2 nodes could not be fully listed, and may have entries." in text
    assert "no cron jobs" not in text
    assert said in words(await read(page_client, "/discover/adopt?all=1"))


async def test_unreachable_nodes_share_a_cause_and_read_only_nodes_offer_no_action(
    hosts, page_client
):
    hosts.replies = {it: NoReply("unreachable", f"the scan on {it} failed") for it in ("n1", "n2")}
    assert "n1 , n2 The scan on the node failed." in words(await read(page_client, "/discover"))
    hosts.replies = {"n1": {"read_only": "the node runs as ada"}}
    hosts.add("n1", "report")
    await page_client.get("/discover?refresh=true")
    text = words(await read(page_client, "/discover"))
    assert "Some nodes are read-only Read-only: n1 The node runs as ada." in text
    assert "…" not in text


async def test_conflicts_come_first(hosts, page_client, backend):
    hosts.add("n1", "first")
    await move(page_client, f"/discover/adopt?id={hosts.add('n2', 'report')}")
    hosts.add("n2", "report")
    await finish_moves(backend)
    page = await read(page_client, "/discover")
    assert re.findall(r'<code id="c\d+">(\w+)', page) == ["report", "first"]
    assert "1 entry is in conflict" in words(page)
    job = await read(page_client, "/jobs/report")
    assert "Conflict. Cron runs the entry in /etc/cron.d/app on n2 again" in words(job)
    assert "Nothing will run" not in job


async def test_adoption_is_previewed_confirmed_followed_and_undone(hosts, page_client, backend):
    hosts.add("n1", "report")
    hosts.add("n1", "sweep")
    hosts.add("n1", "mirror", obstacle="anacron runs it")
    hosts.warnings = {"report": ("it is shared",), "sweep": ("it is shared", "it is its own")}
    path = link(await read(page_client, "/discover?node=n1"), "Adopt whole host")
    text = words(await read(page_client, path))
    assert "Adopt 2 entries?" in text
    assert "Cannot be adopted: 1 entry Anacron runs it." in text
    assert text.count("It is shared.") == 1
    assert text.index("sweep /etc/cron.d/app Warning: It is its own.") < text.index("report /etc")
    assert phases(backend) == []

    progress = await confirm(page_client, path, tags="shop, from cron")
    waiting = await read(page_client, progress)
    assert "Adopting 2 entries 0 of 2 finished." in words(waiting)
    assert 'http-equiv="refresh"' in waiting
    assert link(await read(page_client, "/discover"), "Show progress") == progress
    await finish_moves(backend)
    done = await read(page_client, progress)
    assert "2 entries adopted" in words(done)
    assert 'http-equiv="refresh"' not in done
    assert set(backend.replica.state.job_named("sweep").spec.tags) == {"shop", "from cron"}

    undone = await move(page_client, link(done, "Undo"))
    assert "2 entries released" in words(await read(page_client, undone))
    assert phases(backend) == [("n1", "released")] * 2
    assert "A later request has moved" in await read(page_client, progress, 404)
    assert "Nothing to release" in await read(page_client, link(done, "Undo"))


async def test_progress_shows_waits_and_failures(hosts, page_client):
    ids = [hosts.add("n1", it) for it in ("fine", "full", "busy")]
    hosts.results = {
        "full": Result(outcome="refused", reason="the disk is full"),
        "busy": Result(outcome="wait", reason="an editor has the file open"),
    }
    progress = await move(page_client, "/discover/adopt?id=" + "&id=".join(ids))
    text = words(await read(page_client, progress))
    assert "2 of 3 finished, of which 1 failed." in text
    assert re.search("Failed The disk is full.*Waiting: an editor has the file open.*Adopted", text)
    assert "Not adopted. The disk is full." in words(await read(page_client, "/jobs/full"))
    assert "will run twice" in await (await page_client.post("/jobs/full/resume")).text()


@pytest.mark.parametrize("action", ["adopt", "release"])
async def test_repeated_confirmation_leads_to_the_same_request(hosts, page_client, backend, action):
    path = f"/discover/{action}?id={hosts.add('n1', 'report')}"
    if action == "release":
        await move(page_client, "/discover/adopt?all=1")
    entries = entries_of(await read(page_client, path))
    answers = await asyncio.gather(*(page_client.post(path, entries=entries) for _ in range(2)))
    await finish_moves(backend)
    answers.append(await page_client.post(path, entries=entries))
    (progress,) = {it.headers["Location"] for it in answers}
    assert re.search(f"1 entry {action}e?d", await read(page_client, progress))
    assert len(backend.replica.state.jobs) == 1
    assert f"Nothing to {action}" in await read(page_client, path)


async def test_confirmation_moves_only_what_was_previewed(hosts, page_client, backend):
    hosts.add("n1", "report")
    gone = hosts.add("n1", "sweep")
    path = "/discover/adopt?host=n1"
    entries = entries_of(await read(page_client, path))
    hosts.environment = {"PATH": "/opt"}
    page = await refused(await page_client.post(path, entries=entries), 409)
    assert "The entry has changed since the preview" in page
    assert phases(backend) == []

    hosts.environment = {}
    hosts.add("n1", "added")
    del hosts.entries["n1"][gone.partition(":")[2]]
    progress = (await page_client.post(path, entries=entries)).headers["Location"]
    assert [it.name for it in backend.replica.state.jobs.values()] == ["report"]
    text = words(await read(page_client, progress))
    assert "Refused at confirmation: 1 entry The node has no such entry" in text
    async with open_pages(backend) as other_node:
        await other_node.sign_in()
        assert "1 other entry was refused at confirmation" in await read(other_node, progress)


async def test_invalid_input_is_explained_and_changes_nothing(hosts, page_client, backend):
    path = f"/discover/adopt?id={hosts.add('n1', 'report')}"
    entries = entries_of(await read(page_client, path))
    page = await refused(await page_client.post(path, entries=entries, tags="t" * 129))
    assert "at most 128 printable characters" in page
    assert f'value="{"t" * 129}"' in page
    assert entries_of(page) == entries
    for invalid in ("", "no such ID", "\n".join(f"v n1:{n}" for n in range(ops.IDS_MAX + 1))):
        await refused(await page_client.post(path, entries=invalid))
    assert phases(backend) == []
    assert "No entries are selected" in await read(page_client, "/discover/adopt")
    assert "no such page" in await read(page_client, "/discover?at=400")
    await read(page_client, "/discover?state=odd", 422)
    await read(page_client, "/discover?node=nowhere", 404)


async def test_text_of_a_host_stays_text(hosts, page_client):
    command = f"report {MARKUP} \u202e\x1b[2K"
    entry = hosts.add("n1", command, file=MARKUP, user=MARKUP)
    hosts.add("n1", "odd", schedule=MARKUP, obstacle=MARKUP, package=MARKUP)
    hosts.replies["n2"] = {"gaps": (MARKUP,), "read_only": MARKUP}
    hosts.warnings[command] = (MARKUP,)
    listed = await read(page_client, "/discover?system=true")
    assert r"\u202e\x1b[2K" in listed
    pages = [listed, await read(page_client, f"/discover/adopt?all=1&id={entry}")]
    progress = await move(page_client, "/discover/adopt?all=1")
    paths = (progress, "/jobs/report", "/discover/release?job=report")
    pages += [await read(page_client, it) for it in paths]
    for page in pages:
        assert MARKUP in words(page)
        assert not re.search("<img|\u202e|\x1b", page)


async def test_only_admins_see_the_inventory(adopted, hosts, page_client, backend):
    progress = (
        f"/discover/requests/{next(iter(ADOPTIONS.of(backend.replica.state).values())).request}"
    )
    linking = ("/", "/jobs", "/nodes", "/jobs/import", "/find?q=crontab", "/jobs/report")
    for path in linking:
        assert 'href="/discover' in await read(page_client, path), path
    scans = hosts.scans
    await page_client.sign_in("operator")
    for path in linking:
        assert 'href="/discover' not in await read(page_client, path), path
    job = words(await read(page_client, "/jobs/report"))
    assert "Adopted from /etc/cron.d/app on n1." in job
    for path in ("/discover", "/discover/adopt", "/discover/release?job=report", progress):
        await read(page_client, path, 403)
    assert (await page_client.post("/discover/release", entries=f" {adopted}")).status == 403
    assert (hosts.scans, phases(backend)) == (scans, [("n1", "adopted")])


async def test_first_steps_offer_discovery_and_ask_no_node(hosts, page_client):
    assert link(await read(page_client, "/"), "Find cron jobs") == "/discover"
    assert hosts.scans == 0


async def test_deleting_an_adopted_job_offers_its_release(adopted, hosts, page_client, backend):
    await backend.job("plain")
    assert "Nothing will run" not in await read(page_client, "/jobs/plain/delete")
    single = await read(page_client, "/jobs/report/delete")
    assert "Nothing will run the entry that report has adopted." in single
    assert entries_of(await read(page_client, link(single, "Release the entry"))).strip() == adopted
    await move(page_client, f"/discover/adopt?id={hosts.add('n2', 'sweep')}")
    bulk = await (await page_client.post("/jobs/bulk/delete", all="1")).text()
    assert "Nothing will run the entries that 2 jobs have adopted: report, sweep." in words(bulk)
    await move(page_client, link(bulk, "Release the entries"))
    assert phases(backend) == [("n1", "released"), ("n2", "released")]
    assert "Nothing will run" not in await read(page_client, "/jobs/report/delete")


async def test_resuming_a_released_job_needs_confirmation(adopted, page_client, backend):
    await page_client.post("/jobs/report/pause")
    assert (await page_client.post("/jobs/report/resume")).status == 303
    await move(page_client, f"/discover/release?id={adopted}")
    assert "the command runs twice" in await read(page_client, "/jobs/report")
    for path in ("/jobs/report/resume", "/jobs/bulk/resume"):
        page = await (await page_client.post(path, all="1")).text()
        assert "The command of report will run twice" in words(page)
        assert "Adopt 1 entry?" in await read(page_client, link(page, "Adopt the entry"))
    assert backend.replica.state.job_named("report").spec.paused
    answer = await page_client.post("/jobs/report/resume", confirmed="yes", next="/jobs")
    assert answer.headers["Location"] == "/jobs"
    assert not backend.replica.state.job_named("report").spec.paused


@pytest.mark.full
@pytest.mark.parametrize("is_same", [True, False])
async def test_pages_stay_small_with_200_nodes_of_50_entries(hosts, page_client, backend, is_same):
    crowd_of_nodes(backend, 200, role="worker")
    nodes = backend.replica.state.nodes
    for name, node in nodes.items():
        nodes[name] = replace(node, draining=False)
        hosts.replies[name] = {"gaps": (f"cannot read /home/{name}",)}
        for number in range(50):
            hosts.add(name, f"task{number} {'' if is_same else name} " + "--option value " * 60)
    listed = await read(page_client, "/discover")
    assert ("1–40 of 50 rows" if is_same else "1–40 of 9,850 rows") in listed
    assert all(name in listed.partition('role="search"')[0] for name in nodes)
    preview = await read(
        page_client, link(listed, "Adopt 197") if is_same else "/discover/adopt?all=1"
    )
    assert ("then select the other 8,850" in preview) != is_same
    progress = await page_client.post("/discover/adopt", entries=entries_of(preview))
    others = [link(listed, "197 nodes" if is_same else "Show all"), progress.headers["Location"]]
    for page in (listed, preview, *[await read(page_client, it) for it in others]):
        check_html(page)
        assert len(page.encode()) < LARGEST
    assert len(phases(backend)) == (197 if is_same else ops.IDS_MAX)
