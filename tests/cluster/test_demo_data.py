"""The three things that `croncord demo` suggests work on its sample data."""

import asyncio

import pytest
from yarl import URL

from croncord.client.connection import Connection
from croncord.client.http import Transport
from croncord.daemon import demo_data
from croncord.daemon.bootstrap import admin_token
from tests.support.nodes.fleet import TOKEN, Fleet, wait_for

pytestmark = pytest.mark.cluster


async def fill(node, directory):
    urls = (URL(node.url),)
    client = Transport(Connection(urls=urls, token=TOKEN))
    requester = Transport(Connection(urls=urls, token=admin_token(node.data_dir)))
    await demo_data.fill(client, requester, directory)


def test_the_failures_can_be_fixed_and_the_waiting_run_approved(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        node = fleet["n1"]
        asyncio.run(fill(node, tmp_path))

        def runs(query):
            return node.get(f"/api/v1/runs?{query}")["items"]

        def text(run, path):
            return node.call("GET", f"/api/v1/runs/{run['id']}/{path}").body.decode()

        assert [it["state"] for it in runs("job=mainframe-dump")] == ["succeeded"]
        week = [it["flow"] for it in runs("job=daily-sales&trigger=backfill")]
        stock = [it for it in runs("job=extract-stock") if it["flow"] in week]
        assert [it["state"] for it in stock] == ["failed", *["succeeded"] * 6]
        assert 'column "quantitiy" does not exist' in text(stock[0], "log")
        node.post("/api/v1/jobs/extract-stock/versions/1/restore")
        node.post(f"/api/v1/runs/{stock[0]['id']}/continue")
        wait_for(lambda: node.get(f"/api/v1/flows/{week[0]}")["state"] == "succeeded")
        (report,) = (
            it for it in runs("job=publish-report&state=succeeded") if it["flow"] == week[0]
        )
        assert [line.count(",") for line in text(report, "log").splitlines()] == [2] * 4

        outage = runs("state=failed&trigger=backfill")
        assert sorted(it["job"] for it in outage) == ["crm-contacts", "crm-deals", "crm-leads"]
        rerun = node.post(f"/api/v1/runs/{outage[0]['id']}/rerun")
        assert fleet.wait_run(rerun["id"])["state"] == "succeeded"

        (refund,) = runs("job=refund-order&state=pending")
        node.post(f"/api/v1/runs/{refund['id']}/approve")
        fleet.wait_run(refund["id"], "succeeded")
        assert text(refund, "files/receipt.txt") == "Refunded sample order 10482 (damaged)\n"
