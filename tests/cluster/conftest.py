import signal

import pytest

from tests.support.nodes.fleet import Fleet
from tests.support.nodes.tuned_nodes import STEADY, tuned


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """Three real nodes with a steady leader, shared by the tests of a module that leave them running."""
    with Fleet(tmp_path_factory.mktemp("fleet")).running(tuned(STEADY)) as running:
        yield running


@pytest.fixture
def own_fleet(tmp_path):
    """Three real nodes for one test that damages their data or changes their settings."""
    with Fleet(tmp_path) as running:
        yield running


@pytest.fixture(scope="module")
def fleet_of_module(tmp_path_factory):
    with Fleet(tmp_path_factory.mktemp("reused")) as running:
        yield running


@pytest.fixture
def reused_fleet(fleet_of_module):
    """Three real nodes at the product's timeouts, for the tests of a module that stop or kill them.

    Each test finds all nodes ready and no jobs. The run history of earlier tests remains.
    """
    for node in fleet_of_module.alive():
        node.signal(signal.SIGCONT)
    fleet_of_module.start_cluster()
    node = fleet_of_module.nodes[0]
    for job in node.get("/api/v1/jobs?limit=500")["items"]:
        node.change("DELETE", f"/api/v1/jobs/{job['name']}")
    return fleet_of_module
