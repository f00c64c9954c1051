"""The docstrings of enum members and struct fields, which Python does not keep at run time."""

import ast
import inspect
from functools import cache
from itertools import pairwise

from docs.generate.markdown import sentence


def describe(owner: type, attribute: str) -> str:
    """Return an attribute's docstring. Raises IncompleteReference if it has none."""
    return sentence(_docstrings(owner).get(attribute), of=f"{owner.__name__}.{attribute}")


@cache
def _docstrings(owner: type) -> dict[str, str]:
    (definition,) = ast.parse(inspect.getsource(owner)).body
    assert isinstance(definition, ast.ClassDef)
    found = {}
    for statement, following in pairwise(definition.body):
        match statement, following:
            case (
                ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)),
                ast.Expr(value=ast.Constant(value=str(text))),
            ):
                found[name] = text
    return found
