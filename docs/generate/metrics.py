"""The page of Prometheus metrics, from the calls of `croncord.metrics` in the source code.

A running node would not do, because it omits the metrics and labels that have no sample yet. Tests
compare this list with what nodes serve.
"""

import ast
import importlib
from collections.abc import Iterator
from typing import Final, NamedTuple

from docs.generate.markdown import DOCS, Page, code, codes, sentence, table

INTRODUCTION: Final = """
Every member serves these metrics at `/metrics`; see [Monitoring](../operate/monitoring.md#prometheus). A node's counters
and histograms reset to 0 when its daemon starts.
"""
_KINDS: Final = {"gauge": "gauge", "gauges": "gauge", "counter": "counter", "family": "histogram"}
"""By the function that returns the metric."""


class Metric(NamedTuple):
    name: str
    kind: str
    labels: tuple[str, ...]
    about: str


def page() -> Page:
    rows = (
        [code(it.name), it.kind, codes(it.labels), sentence(it.about, of=it.name)]
        for it in all_metrics()
    )
    head = ("Metric", "Type", "Labels", "Description")
    return ["# Prometheus metrics", INTRODUCTION, table(head, rows)]


def all_metrics() -> list[Metric]:
    """Return the metrics of every module that imports `croncord.metrics`, by name."""
    found: list[Metric] = []
    for path in (DOCS.parent / "croncord").rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        if "from croncord.metrics import" in source:
            module = ".".join(path.relative_to(DOCS.parent).with_suffix("").parts)
            for node in ast.walk(ast.parse(source)):
                if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                    found += _Function(node, module).metrics()
    return sorted(found)


class _Function:
    """A function that may build metrics, with the variables that their arguments can use."""

    def __init__(self, definition: ast.AST, module: str) -> None:
        self._nodes = list(ast.walk(definition))
        self._constants = vars(importlib.import_module(module))
        self._variables = {
            it.targets[0].id: it.value
            for it in self._nodes
            if isinstance(it, ast.Assign) and isinstance(it.targets[0], ast.Name)
        }

    def metrics(self) -> Iterator[Metric]:
        for node in self._nodes:
            match node:
                case ast.Call(
                    func=ast.Name(id=function) | ast.Attribute(attr=function),
                    args=[name, about, *samples],
                ) if function in _KINDS:
                    labels = self._labels(samples)
                    yield Metric(self._text(name), _KINDS[function], labels, self._text(about))
                case ast.Call(func=ast.Name(id="Family"), args=[name, kind, about, *samples]):
                    labels = self._labels(samples)
                    yield Metric(self._text(name), self._text(kind), labels, self._text(about))

    def _labels(self, samples: list[ast.expr]) -> tuple[str, ...]:
        """Return the keys of the dictionaries in the samples, and in the variables that they use."""
        used = [it.id for each in samples for it in ast.walk(each) if isinstance(it, ast.Name)]
        sources = [*samples, *(self._variables[it] for it in used if it in self._variables)]
        maps = [it for each in sources for it in ast.walk(each) if isinstance(it, ast.Dict)]
        return tuple(dict.fromkeys(self._text(key) for it in maps for key in it.keys if key))

    def _text(self, node: ast.expr) -> str:
        if isinstance(node, ast.Name):
            return self._text(self._variables[node.id])
        literals = {k: v.value for k, v in self._variables.items() if isinstance(v, ast.Constant)}
        text = eval(ast.unparse(node), self._constants | literals)  # noqa: S307 - our own f-string
        assert isinstance(text, str)
        return text
