"""Running the tools and the programs that use a client."""

import os
import shutil
import subprocess
from pathlib import Path

from tests.support.nodes.fleet import HANG_SECONDS, TOKEN

SOURCES = Path(__file__).with_name("sources")


def add_source(name, project):
    """Copy a program to where its imports are found."""
    shutil.copy(SOURCES / name, project)


def run(node, *command, cwd, **environment):
    """Run a program that is given the node's URL and token, and require that it succeeds."""
    env = {**os.environ, "CRONCORD_URL": node.url, "CRONCORD_TOKEN": TOKEN, **environment}
    done = subprocess.run(
        command,
        cwd=cwd,
        env=env,
        capture_output=True,
        text=True,
        timeout=3 * HANG_SECONDS,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-6000:]
