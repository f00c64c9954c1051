"""Kills where `/proc` is mounted with `hidepid`, as hardened machines and `ProtectProc=` do."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from croncord.node.process.launcher import PROGRAM

HERE = Path(__file__).parent
TESTS = [
    "hidden_kills.py",
    "shim/test_kill.py::test_a_script_whose_shim_is_killed_is_ended_and_called_lost",
]
NOBODY = "setpriv --reuid 65534 --regid 65534 --clear-groups"
READS_ALL = "--inh-caps +dac_read_search --ambient-caps +dac_read_search"
"""The project may lie where only root looks."""


@pytest.mark.heavy
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a /proc of its own")
@pytest.mark.parametrize("hidepid", [1, 2])
def test_a_kill_is_complete_and_honest_where_processes_are_hidden(tmp_path, hidepid):
    own = tmp_path / "own"
    own.mkdir()
    for directory in (own, *tmp_path.parents[:2], tmp_path):
        directory.chmod(0o755)
    os.chown(own, 65534, 65534)
    become_root = tmp_path / "become-root"
    shutil.copy(shutil.which("setpriv"), become_root)
    become_root.chmod(0o4755)
    pytest_ = f"{sys.executable} -m pytest -q -n 0 -p no:cacheprovider --basetemp={own}/t"
    mount = f"mount -t proc -o hidepid={hidepid} proc /proc"
    ended = subprocess.run(
        ["unshare", "-m", "sh", "-c", f'{mount} && exec {NOBODY} {READS_ALL} {pytest_} "$@"', "-"]
        + [str(HERE / name) for name in TESTS],
        env={
            **os.environ,
            "BECOME_ROOT": str(become_root),
            "HOME": str(own),
            "PYTHONDONTWRITEBYTECODE": "1",
        },
        capture_output=True,
        text=True,
        check=False,
        cwd=HERE.parents[2],
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    # Three of the four with each program that may stand beside a script.
    assert f"{7 if PROGRAM.exists() else 4} passed" in ended.stdout
