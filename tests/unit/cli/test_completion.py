"""Shell completion, with the printed script in a real bash."""

import os
import socket
import subprocess
import sys
from argparse import Namespace

import pytest

from croncord.cli import job_names
from croncord.errors import Unreachable

pytestmark = pytest.mark.heavy

TAB = """
COMP_LINE=$1 COMP_POINT=${#1} COMP_TYPE=9
_python_argcomplete croncord
printf '%s\\n' "${COMPREPLY[@]}"
"""


@pytest.fixture
def complete(croncord, tmp_path):
    program = tmp_path / "croncord"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m croncord "$@"\n')
    program.chmod(0o755)
    script = croncord("completion", "bash")[1] + TAB

    def press_tab(line, warning=""):
        environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        words = ["bash", "-c", script, "bash", f"croncord {line}"]
        done = subprocess.run(words, env=environment, capture_output=True, text=True, check=True)
        assert warning in done.stderr
        assert bool(done.stderr) == bool(warning)
        return done.stdout.strip()

    return press_tab


@pytest.mark.parametrize(
    ("line", "word"), [("cal", "calendar"), ("run lo", "logs"), ("job pause --wi", "--with-tag")]
)
def test_commands_and_options_are_completed(complete, line, word):
    assert complete(line) == word


@pytest.mark.full
def test_job_names_are_completed_with_quoting(complete, node):
    node.do(node.backend.job("DB $HOME"))
    assert complete("run logs D") == r"DB\ \$HOME"
    assert complete("run logs d") == ""


def test_an_error_does_not_look_like_a_missing_job(complete):
    assert complete("--token wrong run logs D", "croncord: cannot complete job names: ") == ""


def test_a_node_that_does_not_respond_is_an_error(monkeypatch):
    monkeypatch.setattr(job_names, "WAIT_SECONDS", 0)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        args = Namespace(url=f"http://127.0.0.1:{silent.getsockname()[1]}", token="token")
        with pytest.raises(Unreachable, match="no node responded within"):
            job_names.fetch_names(args, "b")
