import pytest

from croncord.domain.node_model import Node
from croncord.operations.nodes import NodeRef
from croncord.state.cluster.nodes import PutNode
from tests.support.backend.services import ADMIN


@pytest.fixture
async def fleet(backend):
    """Four machines in two racks, besides n1 and n2."""
    now = backend.clock.now()
    for name, version, labels in (
        ("db-1", "0.2.0", {"rack": "a", "site": "fra"}),
        ("db-2", "0.2.1", {"rack": "b", "site": "fra"}),
        ("web-1", "0.2.0", {"rack": "a"}),
        ("web-2", "0.2.1", {"rack": "ab"}),
    ):
        fields = {"name": name, "version": version, "labels": labels}
        node = Node(http="", raft="", joined_at=now, changed_at=now, **fields)
        await backend.do(PutNode(at=now, node=node))
    await backend.services.cluster.drain(ADMIN, NodeRef(name="db-2"))


@pytest.mark.usefixtures("fleet")
@pytest.mark.parametrize(
    ("query", "names"),
    [
        ({}, ["db-1", "db-2", "n1", "n2", "web-1", "web-2"]),
        ({"state": "draining"}, ["db-2"]),
        ({"role": "leader"}, ["n1"]),
        ({"label": "rack=a"}, ["db-1", "web-1"]),
        ({"label": "rack=a, site=fra"}, ["db-1"]),
        ({"label": "rack="}, ["n1", "n2"]),
        ({"version": "0.2.1"}, ["db-2", "web-2"]),
        ({"q": "WEB rack=a"}, ["web-1", "web-2"]),
        ({"q": "0.2.1", "label": "site=fra"}, ["db-2"]),
        ({"label": "rack=z"}, []),
    ],
)
async def test_machines_are_found_by_what_they_are(api, query, names):
    found = (await api.get("/api/v1/nodes", params=query))["items"]
    assert [node["name"] for node in found] == names


@pytest.mark.parametrize("query", [{"state": "dead"}, {"role": "boss"}, {"label": "rack"}])
async def test_what_no_machine_can_have_is_refused(api, query):
    assert await api.wrong_fields("GET", "/api/v1/nodes", params=query) == [*query]
