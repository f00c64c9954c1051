"""The page of figures as Prometheus reads it, and whether rules and dashboard ask for what is there."""

import json
import re

import promql_parser
import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from croncord.service.problems.kinds import KINDS
from tests import ROOT

RULES = yaml.safe_load((ROOT / "docs" / "prometheus" / "alerts.yml").read_text())
DASHBOARD = json.loads((ROOT / "docs" / "prometheus" / "dashboard.json").read_text())
ALERTS = [rule for group in RULES["groups"] for rule in group["rules"]]
EXPRESSIONS = [rule["expr"] for rule in ALERTS] + [
    target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]
]
OURS = re.compile(r"\b(?:croncord|process)_\w+")


async def read(api):
    answer = await api.ask("GET", "/metrics", role="viewer")
    text = await answer.text()
    return text, list(text_string_to_metric_families(text))


async def test_prometheus_client_reads_the_whole_page(api):
    await api.backend.job('a "quoted" job')
    await api.backend.job("backup")
    await api.backend.ran("backup")
    text, families = await read(api)
    assert sum(len(family.samples) for family in families) == sum(
        not line.startswith("#") for line in text.splitlines()
    )
    assert all(family.documentation for family in families)
    names = [family.name for family in families]
    assert len(names) == len(set(names))


async def test_names_and_units_are_as_prometheus_wants_them(api):
    text, _ = await read(api)
    kinds = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    assert {name for name, kind in kinds.items() if name.endswith("_total")} == {
        name for name, kind in kinds.items() if kind == "counter"
    }
    assert [name for name in kinds if re.search(r"_(ms|minutes|percent|kb|mb)\b", name)] == []


async def test_requests_are_counted_by_route(api):
    await api.ask("GET", "/healthz")
    await api.ask("GET", "/api/v1/jobs")
    await api.ask("GET", "/api/v1/nothing")
    await api.ask("GET", "/static/nothing.css")
    text, _ = await read(api)
    counted = re.findall(r'http_requests_total\{route="(\w+)",method="GET",status="(\d+)"\}', text)
    assert set(counted) == {("health", "200"), ("api", "200"), ("api", "404"), ("static", "404")}


@pytest.mark.parametrize("expression", EXPRESSIONS)
def test_every_expression_is_promql(expression):
    promql_parser.parse(expression.replace("$job", "croncord"))


def test_every_alert_says_how_bad_it_is_and_what_is_wrong():
    assert [rule["alert"] for rule in ALERTS if not rule["annotations"]["summary"]] == []
    assert {rule["labels"]["severity"] for rule in ALERTS} == {"warning", "critical"}
    assert len({rule["alert"] for rule in ALERTS}) == len(ALERTS)


def test_the_rules_name_only_kinds_of_problems_that_exist():
    named = {rule["labels"]["kind"] for rule in ALERTS if "kind" in rule["labels"]}
    for kinds in re.findall(r'\bkind[=!~]+"([\w|]+)"', " ".join(EXPRESSIONS)):
        named.update(kinds.split("|"))
    assert named <= KINDS.keys()
