import sysconfig
import venv

import pytest

from tests.support.prerequisites import require
from tests.support.system.source_copies import REAL_CLOCK, clone_of_working_tree, run

# The build tools run once and the package is installed once, so skip bytecode and compression.
# For pip, PIP_NO_BUILD_ISOLATION=0 means --no-build-isolation.
FASTER = {"PIP_COMPILE": "0", "PIP_NO_BUILD_ISOLATION": "0", "DPKG_DEB_COMPRESSOR_LEVEL": "0"}


def create_layered_venv(directory):
    """Create an environment that sees the libraries of the tests, so pip installs only the rest."""
    venv.create(directory, symlinks=True)
    (site,) = directory.glob("lib/*/site-packages")
    (site / "tests.pth").write_text(sysconfig.get_path("purelib"))
    (directory / "bin/pip").write_text('#!/bin/sh\nexec "${0%/*}/python" -m pip "$@"\n')
    (directory / "bin/pip").chmod(0o755)


@pytest.fixture(scope="session")
def package(tmp_path_factory):
    """The result of `make deb` in a new clone. Needs a package index."""
    require("dpkg-deb")
    clone = clone_of_working_tree(tmp_path_factory.mktemp("deb") / "clone")
    create_layered_venv(clone / ".venv")
    run("make", "deb", "VENV=.venv", cwd=clone, **FASTER, **REAL_CLOCK)
    (found,) = clone.glob("dist/*.deb")
    return found
