"""The names that the manual of 0.7.0 shows, and whether this code still has them.

`tests/recording/surface_of_release.py` writes the list. Each line begins with its kind.
"""

import argparse
import ast
import inspect
import pkgutil
from functools import cache

from croncord.__main__ import NOUNS
from croncord.cli.main import _SHORTCUTS, noun_parser
from croncord.cli.parser import verbs_of
from croncord.client import AsyncClient, Client
from croncord.node.agent.upstream_inputs import cause_variables
from docs.generate.markdown import DOCS
from docs.generate.pages import generated_pages
from tests import ROOT
from tests.recording.surface_of_release import generated_names
from tests.support.builders import Cluster
from tests.support.releases import DATA

SURFACE = DATA / "255342a" / "surface.txt"


def documented(kind: str) -> list[str]:
    """Return the names of one kind, such as `variable` or `metric`."""
    lines = map(str.split, SURFACE.read_text().splitlines())
    return [words[1] for words in lines if words[0] == kind]


def is_offered(line: str) -> bool:
    kind, _, name = line.partition(" ")
    match kind:
        case "command":
            return _command(name) is not None
        case "option":
            return _has_option(name)
        case "python":
            return _resolved(name) is not None
        case "python-parameter":
            function, parameter = name.split()
            return _takes(_resolved(function), [parameter])
        case "client-method":
            return all(_has_method(it, *name.split()) for it in (Client, AsyncClient))
        case "variable":
            return name in _variables()
        case "payload-field":
            return name in _strings("domain/notifications", "features/notifications/channels")
    return line in _generated_names()


@cache
def _command(name: str) -> argparse.ArgumentParser | None:
    first, *rest = name.split()
    words = [*_SHORTCUTS.get(first, [first]), *rest]
    parser = _noun_parser(words[0]) if words[0] in NOUNS else None
    for word in words:
        parser = parser and verbs_of(parser).get(word)
    return parser


@cache
def _noun_parser(noun: str) -> argparse.ArgumentParser:
    return noun_parser(NOUNS[noun])


def _has_option(text: str) -> bool:
    """Check a text such as `job list --state`, or `job list --state = failed`."""
    words, _, choice = text.partition(" = ")
    command, _, option = words.rpartition(" ")
    parser = _command(command)
    action = parser and parser._option_string_actions.get(option)
    if not action:
        return False
    return not choice or not action.choices or choice in action.choices


def _resolved(name: str) -> object:
    try:
        return pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return None


def _takes(function, parameters) -> bool:
    return callable(function) and set(parameters) <= inspect.signature(function).parameters.keys()


def _has_method(client_class, method: str, *parameters: str) -> bool:
    resource, name = method.split(".")
    client = client_class(url="http://127.0.0.1:1", token="unused")  # it never connects
    return _takes(getattr(getattr(client, resource, None), name, None), parameters)


@cache
def _variables() -> set[str]:
    cluster = Cluster("n1")
    run = cluster.trigger(cluster.add_job())
    return _strings("node", "protocol") | cause_variables(run).keys()


@cache
def _strings(*packages: str) -> set[str]:
    """Return the string constants of some packages, for names that only a running node shows."""
    paths = [path for it in packages for path in (ROOT / "croncord" / it).rglob("*.py")]
    nodes = (node for path in paths for node in ast.walk(ast.parse(path.read_text())))
    return {it.value for it in nodes if isinstance(it, ast.Constant) and isinstance(it.value, str)}


@cache
def _generated_names() -> set[str]:
    """Return the API, job fields, settings and metrics, from pages that the code generates now."""
    pages = {str(path.relative_to(DOCS)): text for path, text in generated_pages().items()}
    return set(generated_names(pages))
