"""No annotation in a class uses a name that the class itself binds.

From Python 3.14 on, annotations are evaluated on first use, in the namespace of the finished class
(PEP 649). A field or method then hides the type or function of the same name, even in the lines
above it. This check reads the source, so it finds such names on every version of Python.
"""

import ast
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[2] / "croncord"
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def statements_of(node):
    """Yield what runs in the namespace of a class, including the branches of `if` and `try`."""
    for child in ast.iter_child_nodes(node):
        yield child
        if not isinstance(child, (*FUNCTIONS, ast.ClassDef, ast.expr)):
            yield from statements_of(child)


def bound_by(node):
    if isinstance(node, FUNCTIONS):
        return {node.name}
    if isinstance(node, ast.AnnAssign | ast.Assign):
        targets = node.targets if isinstance(node, ast.Assign) else [node.target]
        return {name.id for target in targets for name in names_in(target)}
    return set()


def annotations_of(node):
    if isinstance(node, ast.AnnAssign):
        return [node.annotation]
    if isinstance(node, FUNCTIONS):
        arguments = [it.annotation for it in ast.walk(node.args) if isinstance(it, ast.arg)]
        return [it for it in (*arguments, node.returns) if it is not None]
    return []


def names_in(expression):
    return [node for node in ast.walk(expression) if isinstance(node, ast.Name)]


def hidden_names(source):
    """Return line, class and name of each use. A nested class is a type, and is meant."""
    found = []
    for owner in ast.walk(ast.parse(source)):
        if isinstance(owner, ast.ClassDef):
            body = list(statements_of(owner))
            bound = {name for node in body for name in bound_by(node)}
            used = [name for node in body for it in annotations_of(node) for name in names_in(it)]
            found += [(name.lineno, owner.name, name.id) for name in used if name.id in bound]
    return found


def test_no_annotation_uses_a_name_that_its_class_binds():
    paths = sorted(PACKAGE.rglob("*.py"))
    assert paths
    found = [
        f"{path.relative_to(PACKAGE)}:{line}: {owner} binds `{name}`"
        for path in paths
        for line, owner, name in hidden_names(path.read_text())
    ]
    assert not found, "\n".join(["Qualify the name in the annotation (`module.name`):", *found])


@pytest.mark.parametrize(
    ("body", "names"),
    [
        ("kind: Annotated[str, since(2)]; since: int = 0", ["since"]),
        ("data: bytes; bytes: int", ["bytes"]),
        ("date: date", ["date"]),
        ("\n def list(self) -> list[str]: ...", ["list"]),
        ("\n async def set(self, *, values: set[int]): ...", ["set"]),
        ("\n if True:\n  type = 1\n kind: type", ["type"]),
        ("data: builtins.bytes; bytes: int", []),
        ("\n def read(self) -> bytes:\n  bytes = 1", []),
        ("\n class Inner: ...\n inner: Inner", []),
    ],
)
def test_check_finds_exactly_the_hidden_names(body, names):
    assert [name for _, _, name in hidden_names(f"class Outer: {body}")] == names
