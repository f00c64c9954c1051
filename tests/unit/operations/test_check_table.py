"""The table of checks is complete, and agrees with the kinds of problems and the manual."""

import ast
import re
from functools import cache
from importlib import import_module
from pathlib import Path

import croncord
from croncord.operations.check_table import CHECKS, LASTING, Exempt
from croncord.protocol.capability_faults import FAULT_CHECKS
from croncord.service.problems.kinds import KINDS

ROOT = Path(croncord.__file__).parent.parent
NAME_POSITIONS = {"HealthCheck": 0, "_Cause": 0, "_differing": 2}
PASSED_ON = {
    ("operations/health_checks.py", "check"),
    ("operations/health_checks.py", "it.check"),
    ("protocol/capability_faults.py", "name"),
    ("service/cluster/job_checks.py", "cause.check"),
    ("service/problems/summary.py", "kind.check"),
}
"""Calls that get their name from `FAULT_CHECKS`, `KINDS` or another call."""


def calls():
    for path in (ROOT / "croncord").rglob("*.py"):
        if "HealthCheck(" in (source := path.read_text()):
            for it in ast.walk(ast.parse(source)):
                if isinstance(it, ast.Call) and ast.unparse(it.func) in NAME_POSITIONS:
                    yield str(path.relative_to(ROOT / "croncord")), it


@cache
def emitted():
    """Return the name of each check in the source, with whether it can fail."""
    found = [(it, False) for it in FAULT_CHECKS]
    found += [(it.check, it.verdict == "bad") for it in KINDS.values()]
    for path, call in calls():
        function = ast.unparse(call.func)
        name = call.args[NAME_POSITIONS[function]]
        verdict = ast.unparse(call.args[1]) if function == "HealthCheck" else "'warning'"
        can_fail = verdict not in ("'ok'", "'warning'")
        if isinstance(name, ast.Constant):
            found.append((name.value, can_fail))
        elif (path, ast.unparse(name)) not in PASSED_ON:
            module = import_module(f"croncord.{path.removesuffix('.py').replace('/', '.')}")
            found.append((getattr(module, ast.unparse(name)), can_fail))
    return found


def test_the_table_has_exactly_the_checks_that_the_source_can_emit():
    assert {name for name, _ in emitted()} == CHECKS.keys()


def test_every_check_that_can_fail_on_a_working_cluster_becomes_a_problem():
    failing = {name for name, can_fail in emitted() if can_fail}
    exempt = {name for name in failing - LASTING.keys() if CHECKS[name] is not Exempt.LISTED}
    assert {CHECKS[it] for it in exempt} == {Exempt.CLIENT, Exempt.NO_QUORUM}
    assert exempt == {"port", "answer", "own node", "service", "quorum"}


def test_the_listed_checks_are_those_of_the_kinds_of_problems():
    listed = {name for name, it in CHECKS.items() if it is Exempt.LISTED}
    assert listed | LASTING.keys() == {it.check for it in KINDS.values()}


def test_the_manual_has_every_check_and_every_kind_with_its_delay():
    def rows(page):
        text = (ROOT / "docs" / page).read_text()
        return dict(re.findall(r"^\| `(\w[^`]*)` \|(.*)", text, re.MULTILINE))

    checks = rows("reference/doctor.md")
    assert checks.keys() == CHECKS.keys()
    for name, rule in LASTING.items():
        minutes = round(rule.after.total_seconds() / 60)
        delay = {60: "an hour", 1440: "a day"}.get(minutes, f"{minutes} minutes")
        when = f"after {delay}" if minutes else "at once"
        assert f"`{rule.kind}` {when}" in checks[name]
    assert rows("reference/problems.md").keys() == KINDS.keys()
