"""Runs a test script with an earlier release, whose modules differ: `run_with_release.py SCRIPT …`.

`from croncord.a.b import name` takes the name from wherever that release defines it: of
several modules, from the one with the most similar name. `tests/previous_release` uses the same
lookup in the other direction, for a release's tests of today's code.
"""

import builtins
import difflib
import importlib
import re
import runpy
import sys
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import croncord

PACKAGE = Path(croncord.__file__).parent
_DEFINITION = re.compile(r"^(?:class |def |async def )(\w+)|^(\w+) *[:=]", re.MULTILINE)
_import = builtins.__import__
RENAMED = {
    "HANDOVERS": "FAN_OUT_DATA",
    "Handover": "FanOutData",
    "Notice": "Notification",
    "Problem": "ProblemDetails",
    "Watch": "AlertState",
    "seal": "wrap",
    "unseal": "unwrap",
    "watch_after_job_change": "alert_state_after_job_change",
}
"""Today's names, by their names in earlier releases."""
_OTHER_NAME = RENAMED | {new: old for old, new in RENAMED.items()}


@cache
def modules_by_name():
    """Return the modules that define each name; a module counts as defining its own dotted name."""
    found = {}
    for path in PACKAGE.rglob("*.py"):
        module = ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)
        module = module.removesuffix(".__init__")
        found[module] = {module}
        for groups in _DEFINITION.findall(path.read_text()):
            found.setdefault("".join(groups), set()).add(module)
    return found


def find(module, name):
    # Look at the files first: `pip install -e` would supply a missing module from the checkout.
    known = modules_by_name()
    if f"{module}.{name}" in known:
        return importlib.import_module(f"{module}.{name}")
    names = (name, _OTHER_NAME.get(name, name))
    for each in names:
        if module in known and hasattr(importlib.import_module(module), each):
            return getattr(importlib.import_module(module), each)
    for each in names:
        if each in known:
            return getattr(importlib.import_module(closest(module, known[each])), each)
    raise ImportError(f"this release does not define {name}")


def closest(module, homes):
    if module.startswith("croncord.state."):  # commands were in modules of their own
        homes = {it for it in homes if it.endswith("commands")} or homes
    return difflib.get_close_matches(module, homes, n=1, cutoff=0)[0]


def import_from_release(module, importer=None, local=None, fromlist=(), level=0):
    is_release = (importer or {}).get("__name__", "").partition(".")[0] == "croncord"
    if is_release or not fromlist or not module.startswith("croncord."):
        return _import(module, importer, local, fromlist, level)
    return SimpleNamespace(**{name: find(module, name) for name in fromlist})


if __name__ == "__main__":
    builtins.__import__ = import_from_release
    del sys.argv[0]
    # The release has a `tests` folder too; the script needs today's.
    sys.path.insert(0, str(Path(__file__).parents[2]))
    importlib.import_module("tests")
    del sys.path[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
