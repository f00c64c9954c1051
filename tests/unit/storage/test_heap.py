"""The heap's settings, in a process of its own."""

import subprocess
import sys

import pytest

from tests import ROOT

PROGRAM = """
import re, sys
from pathlib import Path

from croncord.logs.output.days import BLOCKS, Days
from croncord.storage.heap import configure_heap, return_free_memory

configure_heap()
days = Days(Path(sys.argv[1]))
for year in (2001, 2002):
    for day in range(1, 32):
        with days.created(f"{BLOCKS}-{year}01{day:02}"):
            return_free_memory()
        print(re.search(r"RssAnon:\\s+(\\d+)", Path("/proc/self/status").read_text())[1])
"""


@pytest.mark.heavy
def test_open_days_of_logs_stay_small_after_older_ones_were_closed(tmp_path):
    command = [sys.executable, "-c", PROGRAM, tmp_path]
    first_kib, *_, last_kib = map(int, subprocess.check_output(command, cwd=ROOT).split())
    assert last_kib - first_kib < 4096
