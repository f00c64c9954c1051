import re

import pytest
from msgspec.structs import replace

from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy


def rows(page):
    return re.findall(r'<tr id="node-([^"]+)"', page)


def draining(backend):
    return [node.name for node in backend.replica.state.nodes.values() if node.draining]


async def test_a_few_nodes_are_listed_without_a_form(page_client):
    await page_client.sign_in()
    page = await page_client.text("/nodes")
    assert rows(page) == ["n1", "n2"]
    assert 'role="search"' not in page
    assert 'aria-label="Pages"' not in page


async def test_five_hundred_nodes_are_found_filtered_and_paged_by_links(page_client, backend):
    crowd_of_nodes(backend, 500)
    await page_client.sign_in()
    page = await page_client.text("/nodes")
    check_html(page)
    assert len(rows(page)) == 40
    assert rows(page)[:2] == ["web-000.fra.shop.example", "web-041.fra.shop.example"], "down first"
    following = re.search(r'rel="next" href="([^"]+)"', page)[1].replace("&amp;", "&")
    second = await page_client.text(following)
    assert rows(second)[0] == "web-026.fra.shop.example"
    third = re.search(r'rel="next" href="([^"]+)"', second)[1].replace("&amp;", "&")
    back = re.search(r'rel="prev" href="([^"]+)"', await page_client.text(third))[1]
    assert rows(await page_client.text(back.replace("&amp;", "&"))) == rows(second)
    page = await page_client.text("/nodes?label=rack%3Dr03&state=down")
    assert rows(page) == ["web-123.fra.shop.example"]
    assert "Down <span>1</span>" in page
    assert "Up <span>39</span>" in page
    assert rows(await page_client.text("/nodes?q=WEB-49+0.1.0")) == [
        f"web-{number}.fra.shop.example" for number in (492, 495, 498)
    ]
    assert "No nodes match." in await page_client.text("/nodes?role=worker")
    assert "&#39;rack&#39; is not in KEY=VALUE format" in await page_client.text(
        "/nodes?label=rack"
    )


async def test_nodes_are_counted_by_label_role_and_version(page_client, backend):
    crowd_of_nodes(backend, 100)
    await page_client.sign_in()
    page = await page_client.text("/nodes?group=label%3Arack&label=site%3Dfra")
    check_html(page)
    href = re.search(r'href="([^"]+)">r02</a>', page)[1].replace("&amp;", "&")
    assert len(rows(await page_client.text(href))) == 20
    page = await page_client.text("/nodes?group=label%3Arack")
    without = re.search(r'href="([^"]+)">none</a>', page)[1]
    assert rows(await page_client.text(without)) == ["n1", "n2"]
    page = await page_client.text("/nodes?group=version")
    assert len(rows(await page_client.text(re.search(r'href="([^"]+)">0.1.0</a>', page)[1]))) == 34
    assert 'href="/nodes?role=leader"' in await page_client.text("/nodes?group=role")
    assert 'href="/nodes?state=down"' in await page_client.text("/nodes?group=state")


async def test_all_nodes_that_match_are_drained_and_given_back(page_client, backend):
    crowd_of_nodes(backend, 100)
    before = draining(backend)
    await page_client.sign_in()
    page = await page_client.text("/nodes?label=rack%3Dr00")
    assert "Drain 40 nodes?" in page
    answer = await page_client.post("/nodes/drain", label="rack=r00")
    assert answer.headers["Location"] == "/nodes?label=rack%3Dr00"
    assert len(draining(backend)) == 40 + len(before)
    await page_client.post("/nodes/undrain", label="rack=r00")
    assert draining(backend) == before


async def test_a_drain_that_names_no_nodes_is_refused(page_client, backend):
    await page_client.sign_in()
    assert (await page_client.post("/nodes/drain")).status == 422
    assert draining(backend) == []


async def test_a_non_admin_drains_nothing(page_client, backend):
    await page_client.sign_in("operator")
    assert "Drain all" not in await page_client.text("/nodes?q=n2")
    assert (await page_client.post("/nodes/drain", q="n2")).status == 403
    assert draining(backend) == []


def row_of(page, name):
    return re.search(f'<tr id="node-{name}.*?</tr>', page)[0]


async def test_a_row_has_the_address_and_no_usage_if_the_node_is_down(page_client, backend):
    crowd_of_nodes(backend, 3)
    await page_client.sign_in()
    page = await page_client.text("/nodes")
    down, up = row_of(page, "web-000"), row_of(page, "web-001")
    assert ">web-000.fra.shop.example:8470 · rack=r00" in down
    assert "Down, last seen" in down
    for label in ("CPU of", "Memory of", "Disk of"):
        assert label in up
        assert label not in down


async def test_rows_have_a_version_only_if_the_versions_differ(page_client, backend):
    crowd_of_nodes(backend, 3)
    await page_client.sign_in()
    assert "0.2.0" in row_of(await page_client.text("/nodes"), "web-001")
    nodes = backend.replica.state.nodes
    for name, node in list(nodes.items()):
        nodes[name] = replace(node, version="0.2.0")
    assert (await page_client.text("/nodes")).count("0.2.0") == 0
    assert "0.2.0" in await page_client.text("/cluster")


async def test_a_row_names_only_running_jobs_that_the_reader_can_see(page_client, backend):
    for name in ("shop", "payroll"):
        await backend.job(name, tags=[name])
        await backend.launch((await backend.run(name)).id)
    await page_client.sign_in()
    page = await page_client.text("/nodes")
    assert "shop" in page
    assert "payroll" in page
    await backend.add_user("another-admin", "admin")
    await page_client.post("/settings/users/the-admin", grants="operator: shop")
    page = await page_client.text("/nodes")
    assert "shop" in page
    assert "payroll" not in page


async def test_consensus_terms_are_on_the_cluster_tab_only(page_client):
    await page_client.sign_in("viewer")
    nodes, cluster = [
        (await page_client.text(path)).partition("<main")[2].partition("</main>")[0].lower()
        for path in ("/nodes", "/cluster")
    ]
    for word in ("leader", "voter", "term", "lag", "clock offset"):
        assert word not in nodes
        assert word in cluster
