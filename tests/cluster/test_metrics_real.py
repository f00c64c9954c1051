"""The figures of real nodes: everything that rules and dashboard ask for is there."""

import json
import re
import subprocess

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from docs.generate.metrics import all_metrics
from tests import ROOT
from tests.support.nodes.fleet import wait_for
from tests.support.nodes.tls_fleet import TlsFleet
from tests.support.prerequisites import require

DOCS = ROOT / "docs" / "prometheus"
NAME = re.compile(r"\b(?:croncord|process)_\w+")


pytestmark = pytest.mark.cluster


def wanted():
    """Return the names in the expressions of rules and dashboard."""
    rules = yaml.safe_load((DOCS / "alerts.yml").read_text())["groups"]
    expressions = [rule["expr"] for group in rules for rule in group["rules"]]
    panels = json.loads((DOCS / "dashboard.json").read_text())["panels"]
    expressions += [target["expr"] for panel in panels for target in panel["targets"]]
    return {name for expression in expressions for name in NAME.findall(expression)}


def page(node):
    """Return the samples of a node by name and labels."""
    text = node.call("GET", "/metrics").body.decode()
    return {
        (sample.name, frozenset(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def missing_from_reference(node):
    """Return the metrics that the manual lacks, or lists with another type or other labels."""
    text = node.call("GET", "/metrics").body.decode()
    kinds = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    served = {
        (name, kinds[name], frozenset(dict(labels))) for name, labels in page(node) if name in kinds
    }
    served |= {(name, kind, frozenset()) for name, kind in kinds.items() if kind == "histogram"}
    return served - {(it.name, it.kind, frozenset(it.labels)) for it in all_metrics()}


def test_a_node_exports_all_metrics_that_the_rules_and_the_dashboard_use(tmp_path):
    with TlsFleet(tmp_path) as fleet:
        node = fleet["n1"]
        job = {"name": "backup", "schedule": "@every 1s", "script": "echo done"}
        node.post("/api/v1/jobs", job, expect=(201,))
        success = "croncord_job_last_success_timestamp_seconds", frozenset({("job_name", "backup")})
        for each in fleet.nodes:
            wait_for(lambda each=each: success in page(each), what="a success on each node")
        # A node writes its first snapshot after thousands of commands.
        asked_for = wanted() - {"croncord_snapshot_timestamp_seconds"}
        asked_for -= {"croncord_job_problems", "croncord_node_problems"}  # it has no problem
        # A node shows the others' vitals when it has heard of them.
        wait_for(lambda: asked_for <= {name for name, _ in page(node)}, what="every figure")
        wait_for(lambda: nodes_up(page(node)) == (3, 1), what="three nodes up, one to spare")
        for counted in (
            ("croncord_journal_sync_duration_seconds_count", frozenset()),
            ("croncord_run_start_lateness_seconds_count", frozenset()),
            ("croncord_runs_ended_total", frozenset({("state", "succeeded")})),
        ):
            wait_for(lambda key=counted: page(node).get(key, 0) > 0, what=f"{counted} above 0")
        assert missing_from_reference(node) == set()


def test_the_rules_pass_their_tests():
    subprocess.run([require("promtool"), "test", "rules", DOCS / "alerts_test.yml"], check=True)


def nodes_up(samples):
    """Return how many nodes are up, and how many voters may fail."""
    up = sum(value for (name, _), value in samples.items() if name == "croncord_node_up")
    return up, samples["croncord_voters_spare", frozenset()]
