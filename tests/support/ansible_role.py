"""The plugins of the Ansible role, imported as the collection presents them."""

import importlib
import sys
import types

from tests import ROOT

PLAYBOOKS = ROOT / "deploy" / "ansible"
_PACKAGE = "croncord_collection_plugins"


def plugin(kind, name):
    """Return `plugins/KIND/croncord_NAME.py`."""
    if _PACKAGE not in sys.modules:
        sys.modules[_PACKAGE] = types.ModuleType(_PACKAGE)
        sys.modules[_PACKAGE].__path__ = [str(PLAYBOOKS / "plugins")]
    return importlib.import_module(f"{_PACKAGE}.{kind}.croncord_{name}")
