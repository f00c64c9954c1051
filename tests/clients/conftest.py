import json
import sys
from pathlib import Path

import pytest

from tests.support.nodes.fleet import Fleet
from tests.support.prerequisites import require


@pytest.fixture(scope="session")
def tools():
    """The directory in which `make client-tools` installs the clients and generators."""
    require("node")
    directory = Path(sys.prefix) / "clients"
    if not (directory / ".installed").exists():
        pytest.skip("needs the API clients: make client-tools")
    return directory


@pytest.fixture(scope="module")
def node(tools, tmp_path_factory):
    with Fleet(tmp_path_factory.mktemp("fleet"), 1) as fleet:
        yield fleet.nodes[0]


@pytest.fixture
def npm_project(tools, tmp_path):
    """An empty project with the npm packages."""
    (tmp_path / "node_modules").symlink_to(tools / "node_modules")
    (tmp_path / "package.json").write_text(json.dumps({"type": "module"}))
    return tmp_path
