"""The last runs of entries in the API, the CLI and the web UI."""

import json
import re
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from croncord.features.discovery import operations as ops
from croncord.features.discovery.service import DiscoveryService
from tests.support.backend.listed_hosts import ListedHosts, finish_moves
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy

OLD, NEW = datetime(2020, 1, 1, tzinfo=UTC), datetime(2020, 6, 1, tzinfo=UTC)


def add_entries(backend):
    """Return the ID of the visible entry that failed."""
    hosts = ListedHosts(backend)
    hosts.add("n1", "rotate", last_start=NEW)
    hosts.add("n2", "rotate", last_start=OLD)
    hosts.add("n1", "vacuum", last_start=NEW)
    hosts.add("n2", "vacuum", last_note="cannot read <syslog>")
    hosts.add("n1", "renew", package="certbot", last_start=NEW, last_result="failed")
    hosts.add("n1", "sync", last_start=NEW, last_result="succeeded")
    return hosts.add("n2", "sync", last_start=OLD, last_result="failed")


async def test_a_row_shows_the_outcome_of_each_node(backend, page_client):
    add_entries(backend)
    await page_client.sign_in()
    page = await (await page_client.get("/discover")).text()
    check_html(page)
    sync, rotate, vacuum = re.findall(r'last-run">(.*?)</td>', page, re.DOTALL)
    assert re.search("Failed.*on n2.*Succeeded.*on n1", sync, re.DOTALL)
    assert re.search("Result unknown.*2020-01-01T", rotate, re.DOTALL)
    assert re.search("on n2.*&lt;syslog.*Result unknown.*on n1", vacuum, re.DOTALL)
    assert "t-ok" not in rotate
    assert "1 hidden timer failed" in page


def test_the_cli_names_the_node_that_failed(node, croncord):
    failed = add_entries(node.backend)
    _, out, err = croncord("discover", "list")
    assert re.search(r"1 failed \(.*\), 1 succeeded", out)
    assert f"last run: failed\n  for {failed}\n" in out
    assert "1 hidden timer failed" in err
    found = json.loads(croncord("discover", "list", "--node", "n1", "--json")[1])
    assert [it["last_result"] for it in found["items"]] == ["unknown", "unknown", "succeeded"]


async def test_an_adopted_line_shows_that_its_job_fails(backend):
    entry = ListedHosts(backend).add("n1", "report")
    service, state = backend.services.get(DiscoveryService), backend.replica.state
    await service.adopt(ADMIN, ops.EntryAdoption(body=ops.AdoptionRequest(ids=(entry,))))
    await finish_moves(backend)
    job = state.job_named("report")
    state.jobs[job.id] = replace(job, failures=1)
    [found] = (await service.entries(ADMIN, ops.DiscoveryQuery())).items
    assert (found.state, found.last_result) == ("adopted", "failed")
