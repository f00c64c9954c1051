"""The list of features. Each feature is a package here, and the core never imports one.

Every CLI command imports each feature's `__init__.py`, which may declare `NOUNS`, its top-level
commands, and `VERBS`, the modules that add subcommands to other commands. A node also loads these
modules, if they exist:

- `operations`: its API operations, with their input and output structs.
- `service`: service classes, whose methods implement operations.
- `api`: handlers for the operations that need control over HTTP.
- `pages`: `PAGES`, the page classes, and `SLOTS`, its parts of core pages. Templates are in
  `templates/`.
- `tasks`: `tasks(services, settings)`, which yields background coroutines with their names.
"""

import importlib
import importlib.util
from types import ModuleType
from typing import Final

FEATURES: Final = (
    "workflows",
    "artifacts",
    "search",
    "backfills",
    "calendars",
    "webhooks",
    "heartbeats",
    "notifications",
    "secrets",
    "imports",
    "saved_views",
    "audit",
    "sso",
    "backups",
    "drills",
)


def feature_modules(name: str = "") -> list[ModuleType]:
    """Import and return the module of that name in each feature that has one, or the packages."""
    paths = (f"{__name__}.{feature}.{name}".rstrip(".") for feature in FEATURES)
    return [importlib.import_module(path) for path in paths if importlib.util.find_spec(path)]
