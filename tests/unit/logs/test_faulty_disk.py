"""A disk that fails once: what was sound stays, and what was to be written is written."""

import json
import os
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.system.faulty_disk import FaultyDisk

pytestmark = pytest.mark.heavy

PROGRAM = "tests.unit.logs.faulty_stores"


@pytest.mark.full
@pytest.mark.parametrize("fault", ["root", "write", "flush"])
def test_one_failure_of_a_sound_disk_loses_nothing_and_sets_nothing_aside(tmp_path, fault):
    disk = FaultyDisk(tmp_path)
    (tmp_path / "data").mkdir()
    said = subprocess.run(
        [sys.executable, "-m", PROGRAM, tmp_path / "data", fault],
        env=os.environ | disk.environment,
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert said.returncode == 0, said.stderr
    found = json.loads(said.stdout)
    assert disk.has_come(fault)
    large = 20_000 * len("line " + 40 * " " + "\n")
    assert found["outputs"] == [[len("small\n"), large, large, len("newest\n")], "None", []]
    assert (found["rows"], found["entries"], found.get("notes", 2)) == (2, 2, 2)
    assert found["consensus"] == (["one", "last"] if fault == "root" else ["one", "two", "last"])
