"""The container engine, and the image built as the Containerfile's header says."""

import os
import shutil
from pathlib import Path

import pytest

from tests.support.system.container_engine import CONTAINER_FILES, Engine, header_commands


@pytest.fixture(scope="session")
def checkout(tmp_path_factory):
    """A copy of the files that the build needs, in which `make deb` has nothing left to do."""
    if "CRONCORD_TEST_ENGINE" not in os.environ:
        pytest.skip("CRONCORD_TEST_ENGINE is not set; see run.sh in this directory")
    top = tmp_path_factory.mktemp("checkout")
    for directory in ("dist", "deploy/container"):
        (top / directory).mkdir(parents=True)
    shutil.copy(Path(os.environ["CRONCORD_TEST_PACKAGE"]), top / "dist")
    shutil.copy(CONTAINER_FILES / "Containerfile", top / "deploy/container")
    (top / "Makefile").write_text("deb:\n")
    return top


@pytest.fixture(scope="session")
def engine(checkout, tmp_path_factory):
    """The engine, with the image `croncord`."""
    found = Engine(tmp_path_factory.mktemp("programs"))
    found.shell(header_commands(CONTAINER_FILES / "Containerfile"), checkout)
    return found
