"""Functions stay plain: few branches, and none hidden in a loop's header or in another condition."""

import ast

import pytest

from tests import ROOT
from tests.house.test_replicated_state import LINE

PACKED_LIMIT = 100
LIMIT = 20
LIMIT_ON_THE_PATH_OF_A_RUN = 15
PATH_OF_A_RUN = ("croncord/scheduler", "croncord/node/agent")
"""Together with the replicated files."""

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
LOOPS = (ast.For, ast.AsyncFor, ast.comprehension)


def own_branches(node):
    match node:
        case ast.BoolOp():
            return len(node.values) - 1
        case ast.comprehension():
            return 1 + len(node.ifs)
        case ast.If() | ast.IfExp() | ast.ExceptHandler() | ast.match_case():
            return 1
        case ast.For() | ast.AsyncFor() | ast.While():
            return 1
    return 0


def branches(function):
    return 1 + sum(own_branches(node) for node in ast.walk(function))


def has_conditional(node):
    """Whether it contains `a if b else c`. A lambda, such as a sort key, is a function of its own."""
    if isinstance(node, ast.IfExp):
        return True
    if isinstance(node, ast.Lambda):
        return False
    return any(has_conditional(child) for child in ast.iter_child_nodes(node))


def findings(source, limit):
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, FUNCTIONS) and branches(node) > limit:
            yield f"{node.lineno}: {node.name} has {branches(node)} branches, more than {limit}"
        if isinstance(node, LOOPS) and has_conditional(node.iter):
            yield f"{node.iter.lineno}: a loop over a conditional expression"
        if isinstance(node, ast.IfExp) and any(map(has_conditional, ast.iter_child_nodes(node))):
            yield f"{node.lineno}: a nested conditional expression"


def limit_of(path):
    is_replicated = path.read_text().startswith(LINE)
    if is_replicated or any(path.is_relative_to(ROOT / it) for it in PATH_OF_A_RUN):
        return LIMIT_ON_THE_PATH_OF_A_RUN
    return LIMIT


@pytest.mark.parametrize("folder", ["croncord", "deploy", "docs", "benchmarks"])
def test_functions_are_plain(folder):
    paths = sorted((ROOT / folder).rglob("*.py"))
    assert paths
    found = []
    for path in paths:
        for finding in findings(path.read_text(), limit_of(path)):
            found.append(f"{path.relative_to(ROOT)}:{finding}")
    assert not found, "\n".join([*found, 'See "Code structure" in CONTRIBUTING.md.'])


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("def f(): return a and b or c", None),
        ("def f(): return a and b or c or d", "f has 4 branches"),
        ("def f(): return [a for a in b if c if d]", "f has 4 branches"),
        ("for a in () if b else c: pass", "a loop over"),
        ("[a for a in sorted(b if c else d)]", "a loop over"),
        ("for a in sorted(b, key=lambda c: c if d else e): pass", None),
        ("a if b else c if d else e", "a nested"),
        ("f(a if b else c) if d else e", "a nested"),
    ],
)
def test_each_dense_form_is_found(source, expected):
    found = list(findings(source, limit=3))
    assert [expected in it for it in found] == ([True] if expected else [])


def test_the_path_of_a_run_has_the_lower_limit():
    strict = ("state/jobs.py", "scheduler/planner.py", "node/agent/agent.py")
    assert {limit_of(ROOT / "croncord" / it) for it in strict} == {15}
    assert limit_of(ROOT / "croncord/web/errors.py") == 20


def assigns_unrelated_pairs(node):
    """Whether it is `a, b = x, y`, other than a swap."""
    if not isinstance(node, ast.Assign) or not isinstance(node.value, ast.Tuple):
        return False
    if not isinstance(node.targets[0], ast.Tuple):
        return False
    used = {ast.unparse(it) for it in ast.walk(node.value) if isinstance(it, ast.expr)}
    return used.isdisjoint(map(ast.unparse, node.targets[0].elts))


def is_packed(node):
    match node:
        case ast.IfExp():
            return node.end_lineno > node.lineno
        case ast.BoolOp() if any(isinstance(it, ast.BoolOp) for it in node.values):
            return sum(len(it.values) for it in ast.walk(node) if isinstance(it, ast.BoolOp)) > 5
        case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
            return sum(map(own_branches, node.generators)) > 3
    return assigns_unrelated_pairs(node)


def packed_lines(source):
    return [node.lineno for node in ast.walk(ast.parse(source)) if is_packed(node)]


def test_packed_forms_stay_rare():
    found = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in sorted((ROOT / "croncord").rglob("*.py"))
        for line in packed_lines(path.read_text())
    ]
    assert len(found) < PACKED_LIMIT, "\n".join(found)


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ("a, b = x, y", True),
        ("a, b = b, a", False),
        ("(a\nif b else c)", True),
        ("a if b else c", False),
        ("a and b or c and d", True),
        ("a and b or c", False),
        ("[a for a in b if c for d in e if f]", True),
        ("[a for a in b if c for d in e]", False),
    ],
)
def test_each_packed_form_is_found(source, is_found):
    assert bool(packed_lines(source)) == is_found
