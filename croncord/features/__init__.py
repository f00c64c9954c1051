"""The list of features. Each feature is a package here, and the core never imports one.

docs/internals/recipes.md, "Adding a feature", lists the modules that each layer loads from one.
"""

import importlib
import importlib.util
from types import ModuleType
from typing import Final

FEATURES: Final = (
    "deleted_jobs",
    "workflows",
    "artifacts",
    "search",
    "timeline",
    "totals",
    "backfills",
    "waiting",
    "calendars",
    "webhooks",
    "heartbeats",
    "notifications",
    "secrets",
    "imports",
    "discovery",
    "sources",
    "saved_views",
    "audit",
    "sso",
    "backups",
    "drills",
    "mcp",
)


def feature_modules(name: str = "") -> list[ModuleType]:
    """Import and return the module of that name in each feature that has one, or the packages."""
    paths = (f"{__name__}.{feature}.{name}".rstrip(".") for feature in FEATURES)
    return [importlib.import_module(path) for path in paths if importlib.util.find_spec(path)]
