"""A pytest plugin that is copied into the release's tree, so its imports are the release's."""

import builtins
import os
import pkgutil
from pathlib import Path
from unittest.mock import patch

import pytest

from croncord.domain.feature_level import LEVEL
from croncord.service import Services
from tests.support.nodes.fleet import Fleet, FleetNode
from tests.support.releases import Release
from tests.support.run_with_release import import_from_release

FOLDERS = ("tests/cluster/", "tests/unit/client/")
FIXTURES = {"api", "node"}
"""Unit tests reach the API and the CLI through these."""
NODE_SOURCE = os.environ["CRONCORD_TEST_NODE_SOURCE"]
NODE_LEVEL, CLIENT_LEVEL = map(int, os.environ["CRONCORD_TEST_LEVELS"].split())

if not NODE_SOURCE:
    builtins.__import__ = import_from_release  # the old tests import names that have moved

FORMER_ATTRIBUTES = {
    "approvals": "runs.approvals:ApprovalService",
    "bulk_edit": "plans.bulk_edit:BulkEditService",
    "consistency": "cluster.consistency:ConsistencyService",
    "failure_actions": "runs.failure_actions:FailureActions",
    "job_checks": "cluster.job_checks:JobChecksService",
    "membership": "cluster.membership:MembershipService",
    "node_secrets": "cluster.node_secrets:NodeSecretsService",
    "node_trust": "cluster.node_trust:NodeTrustService",
    "offboarding": "auth.offboarding:OffboardingService",
    "problems": "problems.service:ProblemService",
    "tags": "jobs.tags:TagService",
    "timeline": "jobs.timeline:TimelineService",
    "trials": "jobs.test_runs:JobTestService",
    "why": "jobs.why:WhyService",
}
"""The release's tests find these services as attributes of `Services`. Today's use `get`."""


class Checkout(Release):
    source = Path(NODE_SOURCE)


def pytest_configure():
    if not NODE_SOURCE:
        for name, path in FORMER_ATTRIBUTES.items():
            kind = pkgutil.resolve_name(f"croncord.service.{path}")
            setattr(Services, name, property(lambda services, kind=kind: services.get(kind)))
        return
    start, checkout = FleetNode.start, Checkout("", "", NODE_LEVEL)

    def start_from_checkout(node, **options):
        with patch.object(node, "release", node.release or checkout):
            start(node, **options)

    FleetNode.start = start_from_checkout


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    reference = "".join(it.read_text() for it in Path("docs/reference/api").glob("*.md"))
    assert "`GET /api/v1/jobs/{job}`" in reference

    def is_selected(item):
        # Some tests repeat for each of today's endpoints, but have no request for a new one.
        endpoint = item.callspec.params.get("endpoint") if hasattr(item, "callspec") else None
        if endpoint and f"`{endpoint.method} {endpoint.path}`" not in reference:
            return False
        return item.nodeid.startswith(FOLDERS) or FIXTURES & set(item.fixturenames)

    items[:] = filter(is_selected, items)


def test_nodes_and_clients_have_the_intended_versions(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        assert fleet.nodes[0].get("/api/v1/cluster")["level"]["agreed"] == NODE_LEVEL
    assert LEVEL == CLIENT_LEVEL
