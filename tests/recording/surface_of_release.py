"""What people and programs rely on, of the release whose code this runs with, as JSON.

Commands and options, calls and shapes of the API, settings, job files, notices, problems, Python names.
"""

import argparse
import importlib
import inspect
import json
import pkgutil
import re
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec

import croncord
from croncord import __main__, errors
from croncord.cli.main import noun_parser, root_parser
from croncord.config.settings import Settings
from croncord.domain.jobs.schema import file_schema
from croncord.domain.notifications.model import Notification
from croncord.domain.notifications.text import payload
from croncord.features.web import ENDPOINTS
from croncord.web.api.openapi import describe
from croncord.web.errors import problem_of

_TALK = {"description", "title", "summary", "operationId"}
FUNCTIONS = ("croncord.schedule.next_times",)
"""Public Python functions."""
Json = dict[str, Any]


def surface() -> Json:
    """Return everything."""
    document = _without_talk(describe(ENDPOINTS))
    found = {
        "commands": dict(_commands()),
        "calls": document["paths"],
        "shapes": document["components"]["schemas"],
        "job files": _without_talk(file_schema()),
        "settings": _without_talk(msgspec.json.schema(Settings, schema_hook=_path)),
        "notice": _notification(),
        "problems": dict(sorted(_problems())),
        "python": _python_names(),
        "functions": {name: _parameters(name) for name in FUNCTIONS},
    }
    return json.loads(json.dumps(found))


def _without_talk(value: Any, *, names: bool = False) -> Any:
    """Leave out what is said of things; a field may be called `description` all the same."""
    if isinstance(value, list):
        return [_without_talk(each) for each in value]
    if not isinstance(value, dict):
        return value
    kept = {key: each for key, each in value.items() if names or key not in _TALK}
    return {key: _without_talk(each, names=key == "properties") for key, each in kept.items()}


def _path(_kind: type) -> Json:
    return {"type": "string"}


def _commands() -> Iterator[tuple[str, Json]]:
    yield "croncord", _arguments(root_parser(__main__.NOUNS))
    for noun in __main__.NOUNS.values():
        yield from _below(noun_parser(noun), "croncord")


def _below(parser: argparse.ArgumentParser, name: str) -> Iterator[tuple[str, Json]]:
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for word, each in action.choices.items():
                yield from _below(each, f"{name} {word}")
            if action.required or not parser.get_default("handler"):
                return
    yield name, _arguments(parser)


def _arguments(parser: argparse.ArgumentParser) -> Json:
    """Return what a command takes: options by each of their spellings, the rest in order."""
    options, positional = {}, []
    for action in parser._actions:
        told = {
            "values": "0" if action.nargs == 0 else str(action.nargs or 1),
            "choices": sorted(map(str, action.choices or ())),
            "required": action.required,
        }
        if action.option_strings:
            options |= dict.fromkeys(action.option_strings, told)
        else:
            positional.append(told)
    return {"options": options, "arguments": positional}


def _notification() -> Json:
    """Return a notice as webhooks and commands get it."""
    noon = datetime(2026, 11, 24, 12, tzinfo=UTC)
    notification = Notification(
        kind="failure", at=noon, job_id="j", job="a", run_id="r", state="failed", nominal_time=noon
    )
    return payload("d", notification, cluster_id="c", url="http://n1")


def _problems() -> Iterator[tuple[str, Json]]:
    """Yield the type of each problem, with the statuses that go with it."""
    base = errors.CronCordError
    for kind in vars(errors).values():
        if isinstance(kind, type) and issubclass(kind, base) and kind is not base:
            told = problem_of(kind([]) if kind is errors.Invalid else kind("x"))
            yield told.type, {"status": told.status, "exit_code": kind.exit_code}


def _python_names() -> list[str]:
    """Return the modules that the documents name."""
    root = Path(croncord.__file__).parents[1]
    pages = [root / "README.md", *sorted((root / "docs").rglob("*.md"))]
    found = {name for page in pages for name in re.findall(r"`(croncord\.\w+)`", page.read_text())}
    return sorted(name for name in found if _is_module(name))


def _parameters(name: str) -> list[list[str]]:
    """Return a function's parameters in order, each with its kind and its default."""
    parameters = inspect.signature(pkgutil.resolve_name(name)).parameters.values()
    return [
        [it.name, it.kind.name, "required" if it.default is it.empty else _stable_repr(it.default)]
        for it in parameters
    ]


def _stable_repr(value: object) -> str:
    return re.sub(r" at 0x[0-9a-f]+", "", repr(value))


def _is_module(name: str) -> bool:
    try:
        importlib.import_module(name)
    except ImportError:
        return False
    return True


if __name__ == "__main__":
    json.dump(surface(), sys.stdout, indent=1, sort_keys=True)
