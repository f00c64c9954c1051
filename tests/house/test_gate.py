"""The plugins of the gate, in real pytest runs of small projects."""

import os
import re
import subprocess
import sys

import pytest

from tests import ROOT
from tests.plugins.selection import GATE_FILES

pytestmark = pytest.mark.heavy

FLAKY = """
import os, pathlib, pytest
from tests.support.nodes import fleet
{decorator}
def test_{name}():
    trace = pathlib.Path(__file__).with_suffix(".trace")
    with trace.open("a") as file:
        file.write("started\\n")
    fleet.LOGS.append(trace)
    {statement}
    assert trace.read_text().count("started") > 1, "the first failure"
"""
BAD_TEARDOWN = "@pytest.fixture(autouse=True)\ndef shared(): yield; assert False"


def flaky(name="page", decorator="", statement=""):
    return FLAKY.format(name=name, decorator=decorator, statement=statement)


@pytest.fixture
def run(tmp_path):
    plugins = " ".join(f"-p tests.plugins.{it}" for it in ("selection", "costs", "flaky"))
    (tmp_path / "pytest.ini").write_text(
        f"[pytest]\naddopts = -p xdist.plugin {plugins}\nfilterwarnings = error\n"
        "markers = full\n no_rerun\n simulation\n cluster\n"
    )
    variables = {name: it for name, it in os.environ.items() if not name.startswith("PYTEST_")}
    variables |= {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(files, *options):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        command = [sys.executable, "-m", "pytest", *options]
        return subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False
        )

    return run


def test_flaky_test_passes_the_gate_with_its_first_failure_and_node_logs(run):
    done = run({"test_a.py": flaky()}, "--gate", "-n1")
    assert done.returncode == 0, done.stdout
    assert "AssertionError: the first failure" in done.stdout
    assert re.search(r"End of the node log .*\nstarted\n", done.stdout)
    assert done.stdout.splitlines()[-1].startswith("FLAKY test_a.py::test_page ")


def test_second_failure_fails_the_gate(run, tmp_path):
    done = run({"test_a.py": flaky(statement="assert False"), "test_b.py": flaky()}, "--gate")
    assert done.returncode == 1
    assert "FAILED again: test_a.py\nFLAKY test_b.py" in done.stdout
    assert (tmp_path / "test_a.trace").read_text() == "started\n" * 2


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"test_kill.py": flaky()}, "kills"),
        ({"test_a.py": flaky("job_never_runs_twice")}, "double runs"),
        ({"test_a.py": flaky("no_line_is_lost")}, "lost data"),
        ({"test_a.py": flaky(statement="status = 403")}, "permissions"),
        ({"test_rolling_upgrade.py": flaky(), "test_a.py": flaky()}, "upgrades"),
        ({"raft/test_a.py": flaky()}, "folder raft"),
        ({"test_a.py": flaky(decorator="@pytest.mark.simulation")}, "marker simulation"),
        ({"test_a.py": flaky(decorator="@pytest.mark.no_rerun")}, "marker no_rerun"),
        ({"test_a.py": flaky(decorator=BAD_TEARDOWN, statement="return")}, "teardown"),
        ({"test_a.py": flaky(), "test_b.py": "import missing"}, "did not run to its end"),
        ({f"test_{it}.py": flaky() for it in "abcd"}, "4 files failed"),
    ],
)
def test_failure_is_final(run, tmp_path, files, reason):
    done = run(files, "--gate", "--continue-on-collection-errors")
    assert done.returncode == 1
    assert re.search(f"^No rerun: .*{reason}", done.stdout, re.MULTILINE), done.stdout
    assert {it.read_text() for it in tmp_path.rglob("*.trace")} == {"started\n"}


def test_nothing_is_rerun_outside_the_gate(run):
    assert run({"test_a.py": flaky()}).returncode == 1


def test_unclosed_socket_is_a_warning_only_in_the_gate(run):
    files = {"test_a.py": "import socket\ndef test_leak(): socket.socket()"}
    assert "1 failed" in run(files).stdout
    assert "1 passed, 1 warning" in run(files, "--gate").stdout


def test_skipped_tests_and_files_fail_on_request(run):
    files = {
        "test_a.py": "import pytest\ndef test_it(): pytest.skip('needs a program')",
        "test_b.py": "import pytest\npytest.importorskip('missing')",
    }
    assert run(files).returncode == 0
    done = run(files, "--no-skips", "--continue-on-collection-errors")
    assert "1 failed, 1 error" in done.stdout
    assert "needs a program (a skip counts as a failure)" in done.stdout


def test_parts_have_each_test_once_and_keep_cluster_files_whole(run):
    tests = "import pytest\n@pytest.mark.parametrize('n', range(3))\ndef test_it(n): pass\n"
    files = {"test_a.py": tests, "test_b.py": f"{tests}pytestmark = pytest.mark.cluster"}
    outputs = [run(files, "--collect-only", "-q", f"--part={it}/2").stdout for it in (1, 2)]
    parts = [["".join(it) for it in re.findall(r"(.)\.py::.*(\d)", text)] for text in outputs]
    assert parts == [["a0", "a2"], ["a1", "b0", "b1", "b2"]]


def test_new_cluster_file_is_not_in_the_gate(run):
    files = {f"tests/cluster/test_{it}.py": "def test_it(): pass" for it in ("new", "workers")}
    listed = run(files, "--collect-only", "-q", "-m", "not full").stdout
    assert re.findall(r"test_(\w+)\.py", listed) == ["workers"]


def test_cpu_time_of_a_suite_includes_running_processes(run):
    files = {f"test_{it}.py": "def test_it(): pass" for it in range(15)}
    files["test_busy.py"] = """
import pytest, subprocess, sys
BUSY = "import time\\nwhile time.process_time() < 1: pass\\nprint(flush=True); input()"
@pytest.fixture(scope="session")
def process():
    with subprocess.Popen([sys.executable, "-c", BUSY], stdin=-1, stdout=-1) as it:
        yield it
@pytest.mark.cluster
def test_busy(process): process.stdout.readline()
def test_later(): pass
"""
    assert re.search(r"[1-9] s  cluster .* of its budget", run(files, "--gate").stdout)


def test_gate_names_only_files_that_exist():
    for folder, names in GATE_FILES.items():
        found = {it.stem.removeprefix("test_") for it in (ROOT / folder).rglob("test_*.py")}
        assert set(names.split()) - found == set()


def test_make_check_runs_the_unit_tests_of_the_changed_packages(tmp_path):
    def git(*words):
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", *author, *words], cwd=tmp_path, check=True, capture_output=True)

    def planned():
        command = ["make", "-n", "-f", ROOT / "Makefile", "-o", ".venv/.tested", "check"]
        done = subprocess.run(command, cwd=tmp_path, check=True, capture_output=True, text=True)
        return set(re.findall(r"tests/unit/\S+", done.stdout))

    for package in ("node", "web", "raft", "features/audit", "features/sso"):
        for path in (f"croncord/{package}/old.py", f"tests/unit/{package}/test_old.py"):
            (tmp_path / path).parent.mkdir(parents=True)
            (tmp_path / path).touch()
    git("init")
    git("add", ".")
    git("commit", "-m", "Begin")
    always = planned()

    (tmp_path / "croncord/node/old.py").write_text("edited = True\n")
    (tmp_path / "croncord/features/audit/new.py").touch()
    (tmp_path / "tests/unit/web/test_new.py").touch()
    assert planned() - always == {"tests/unit/node", "tests/unit/features/audit", "tests/unit/web"}
