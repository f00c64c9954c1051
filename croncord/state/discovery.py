# Replicated state: CONTRIBUTING.md says how to change it.
"""Finds the declarations in the modules of this package, so that none is listed by hand."""

import importlib
import pkgutil
from collections.abc import Iterator

import croncord.state

_FRAMEWORK = {"commands", "image", "snapshot"}
"""Modules that use the result, and therefore cannot be imported to find it."""


def module_globals() -> Iterator[tuple[str, object]]:
    """Import the state modules in name order, and yield each module's name with each of its values."""
    for found in pkgutil.walk_packages(croncord.state.__path__, "croncord.state."):
        if found.name.removeprefix("croncord.state.") not in _FRAMEWORK:
            for value in vars(importlib.import_module(found.name)).values():
                yield found.name, value
