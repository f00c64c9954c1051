"""What a reader sees while a script prints more than is kept is what he sees afterwards."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.support.nodes.fleet import wait_for
from tests.support.script_probes import Gate

pytestmark = pytest.mark.cluster

ENDLESS = """
echo begin
n=0
while {gate.is_closed}; do
  head -c 6000 /dev/zero | tr '\\0' x; echo; echo "line $((++n))"; sleep 0.2
done
echo last line
echo end
"""


def open_events(node, run_id, query=""):
    path = f"/api/v1/runs/{run_id}/log?stale=allow{query}"
    return node.open("GET", path, Accept="text/event-stream")


def events(response):
    """All events of a log as (stream, text)."""
    with response:
        body = response.read()
    found = []
    for block in body.decode().split("\n\n"):
        fields = dict(line.split(": ", 1) for line in block.splitlines() if ": " in line)
        if fields.get("event") == "output":
            data = json.loads(fields["data"])
            found.append((data["stream"], data["text"]))
    return found


def joined(found):
    """Neighbours of one stream as one: pieces are cut where they happened to arrive."""
    whole = []
    for stream, text in found:
        if whole and stream != "system" and whole[-1][0] == stream:
            whole[-1] = (stream, whole[-1][1] + text)
        else:
            whole.append((stream, text))
    return whole


def test_the_cut_middle_is_glimpsed_live_and_looks_the_same_later_on_every_node(fleet):
    gate = Gate(fleet.directory / "endless")
    job = {"name": "endless", "script": ENDLESS.format(gate=gate), "schedule": "@manual"}
    fleet["n1"].post("/api/v1/jobs", job | {"limits": {"log_bytes": 20_000}})
    run_id = fleet["n1"].post("/api/v1/jobs/endless/run", {})["id"]
    fleet.wait_run(run_id, "running")

    seen = set()

    def has_glimpses():
        shown = events(open_events(fleet["n2"], run_id))
        found = [text for stream, text in shown if stream == "system" and "Latest lines" in text]
        # One may fall between the x and their line.
        seen.update(found)
        return len(seen) >= 3 and any("line " in it for it in seen)

    with ThreadPoolExecutor() as pool, ExitStack() as at_last:
        at_last.callback(gate.open)
        live = {
            node.name: pool.submit(events, open_events(node, run_id, "&follow=true"))
            for node in fleet.nodes
        }
        wait_for(has_glimpses, what="glimpses while it runs")
    run = fleet.wait_run(run_id)
    after = [joined(events(open_events(node, run_id))) for node in fleet.nodes]
    assert after[0] == after[1] == after[2]
    for node in fleet.nodes:
        followed = live[node.name].result()
        assert joined([it for it in followed if "held back" not in it[1]]) == after[0]
    kept = "".join(text for stream, text in after[0] if stream == "stdout")
    assert kept.startswith("begin\n")
    assert kept.endswith("last line\nend\n")
    assert len(kept) == run["log"]["bytes"] <= 20_000
    left_out = f"[{run['log']['truncated_bytes']} bytes of output are left out here]"
    assert [text for _, text in after[0]].count(left_out + "\n") == 1


def test_an_endless_regular_expression_is_rejected_and_delays_no_other_request(fleet):
    node = fleet["n1"]
    script = "head -c 40 /dev/zero | tr '\\0' a; echo b\n"
    node.post("/api/v1/jobs", {"name": "unlucky", "script": script, "schedule": "@manual"})
    fleet.wait_run(node.post("/api/v1/jobs/unlucky/run", {})["id"])
    path = "/api/v1/logs/search?q=%28a%2B%29%2B%24&regex=true&job=unlucky"
    with ThreadPoolExecutor() as pool:
        search = pool.submit(node.call, "GET", path)

        def is_answered():
            assert node.call("GET", "/healthz").status == 200
            return search.done()

        wait_for(is_answered, what="the search to be refused")
    assert b"the regular expression timed out" in search.result().body
