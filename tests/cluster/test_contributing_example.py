"""The example feature of the recipes, added to a copy of the source and used on a real node."""

import json
import re
import shutil
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.nodes.fleet import TOKEN, Fleet, wait_for

pytestmark = pytest.mark.cluster

RECIPES = (ROOT / "docs/internals/recipes.md").read_text()
FILES = re.findall(r"```python\n# (croncord/\S+)\n(.*?)```", RECIPES, re.DOTALL)
SNAPSHOT = """
from croncord.state.image import decode_image, encode_image
from croncord.state.notes import NOTES
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState

state = ClusterState()
NOTES.of(state)["freeze"] = "today"
restored, _ = decode_image(encode_image(copy_state(state), []))
assert restored.digest() == state.digest() != ClusterState().digest()
print(dict(NOTES.of(restored)))
"""


@pytest.fixture(autouse=True)
def source_with_example(tmp_path, monkeypatch):
    """Change to the copy, where `python -m` and `python -c` look first."""
    source = tmp_path / "source"
    shutil.copytree(ROOT / "croncord", source / "croncord")
    for name, code in FILES:
        (source / name).parent.mkdir(exist_ok=True)
        (source / name).write_text(code)
    features = source / "croncord/features/__init__.py"
    features.write_text(features.read_text().replace("Final = (", 'Final = ("notes",'))
    monkeypatch.chdir(source)


def python(*arguments):
    return subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=False)


def test_the_example_has_a_route_a_command_and_an_audit_entry_and_survives_a_crash(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        add = ("-m", "croncord", "--url", node.url, "--token", TOKEN, "note", "add", "freeze")
        added = python(*add, "--text", "today", "--json")
        assert added.returncode == 0, added.stderr
        assert json.loads(added.stdout) == {"name": "freeze", "text": "today"}
        assert "/api/v1/notes/{note}" in node.get("/api/v1/openapi.json")["paths"]
        (entry,) = wait_for(lambda: node.get("/api/v1/audit?action=note.add")["items"])
        assert entry["subject"] == "note:freeze"
        node.kill()
        fleet.start_cluster()
        assert "note freeze already exists" in python(*add, "--text", "again").stderr


def test_the_table_of_the_example_is_in_snapshots_and_the_digest():
    done = python("-c", SNAPSHOT)
    assert done.stdout == "{'freeze': 'today'}\n", done.stderr
