import subprocess
from pathlib import Path

import pytest

from tests.support.prerequisites import require


@pytest.fixture(scope="session")
def checker(tmp_path_factory):
    program = tmp_path_factory.mktemp("checker") / "checker"
    command = [require("go"), "build", "-buildvcs=false", "-o", program]
    subprocess.run(command, cwd=Path(__file__).parent / "checker", check=True)
    return program
