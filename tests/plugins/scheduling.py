"""The order of the test files, and how the workers share the machine."""

import gc
import os
from collections import defaultdict

import pytest

LONG_KINDS = ("cluster", "browser", "hostile", "simulation", "heavy")
LONGEST_FILES = ("test_browser_states.py", "test_openapi_conformance.py", "test_deb.py")
"""These take minutes, so they start first."""


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        # Linux shares the CPU equally between sessions. In one session, a busy worker would
        # starve the processes that another worker's nodes run at low priority.
        os.setsid()


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the modules and the collected tests, which stay until the end, out of garbage collections."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """Spread each kind of file evenly, so that some tests compute while others wait for nodes.

    The long kinds end early, so that no core finishes the run alone with one of them.
    """
    kinds = defaultdict(set)
    for item in items:
        kinds[item.path].update(it.name for it in item.iter_markers())
    files = defaultdict(list)
    for path, found in kinds.items():
        files[next((it for it in LONG_KINDS if it in found), None)].append(path)
    position = {}
    for kind, paths in files.items():
        span = 0.85 if kind else 1.0
        position |= {path: span * number / len(paths) for number, path in enumerate(paths)}
    order = sorted(position, key=lambda it: (it.name not in LONGEST_FILES, position[it]))
    ranks = {path: rank for rank, path in enumerate(order)}
    items.sort(key=lambda item: ranks[item.path])
