"""Health checks stay cheap and current in a large fleet."""

import resource
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from croncord.node.host.daemon_process import open_file_checks
from croncord.protocol.vitals import NodeReport
from croncord.service.cluster.node_views import NodeWatch
from tests.support.builders import NOON, node, vitals


async def test_only_changed_workers_get_new_views(backend):
    nodes, names = backend.replica.state.nodes, [f"w{number}" for number in range(20)]
    for name in names:
        nodes[name] = node(name, role="worker", http="", raft="")
    reports = backend.node_reports = [
        NodeReport(vitals=vitals(name, NOON), age_seconds=0, clock_offset_ms=0) for name in names
    ]
    backend.services.cluster.node_views()
    nodes["w0"] = replace(nodes["w0"], draining=True)
    reports[1] = replace(reports[1], vitals=replace(reports[1].vitals, cpu_percent=50))
    reports[2] = replace(reports[2], age_seconds=60)
    reports[3] = replace(reports[3], age_seconds=2)
    with patch.object(NodeWatch, "_view", autospec=True, side_effect=NodeWatch._view) as build:
        views = {it.name: it for it in backend.services.cluster.node_views()}
    assert {it.args[1].name for it in build.call_args_list} & {*names} == {"w0", "w1", "w2"}
    assert (views["w0"].state, views["w1"].cpu_percent, views["w2"].state) == (
        "draining",
        50,
        "down",
    )
    assert views["w3"].last_seen < views["w4"].last_seen


@pytest.mark.parametrize(
    ("limit", "nodes", "warns"), [(1024, 7, False), (4096, 3000, True), (65536, 3000, False)]
)
def test_an_open_file_limit_that_is_too_low_for_the_fleet_is_a_warning(limit, nodes, warns):
    with patch.object(resource, "getrlimit", return_value=(limit, limit)):
        assert any(open_file_checks(nodes)) == warns
