"""The release check's runner, as a real process with small steps, and its list of steps."""

import os
import re
import signal
import subprocess
import sys

import psutil
import pytest
import yaml

from tests import ROOT
from tests.release_check.__main__ import STEPS
from tests.support.nodes.fleet import wait_for

pytestmark = pytest.mark.heavy

WAITS_ONCE = "[ -e build/pid ] || { echo $$ >build/new; mv build/new build/pid; exec sleep 600; }"


class Project:
    """A repository whose steps append their names to a file."""

    def __init__(self, path, *, settings="", **commands):
        self.path = path
        steps = [(f"x/{name}", f"echo {name} >>build/ran; {it}") for name, it in commands.items()]
        self._program = (
            f"from tests.release_check import runner\n{settings}\n"
            f"raise SystemExit(runner.main([runner.Step(*it) for it in {steps!r}]))"
        )
        (path / "tests").mkdir()
        (path / "tests/tools.sh").write_text("#!/bin/sh\n[ ! -e missing ]\n")
        (path / "tests/tools.sh").chmod(0o755)
        self.git("init")
        self.commit(".gitignore", "build\n")

    def git(self, *arguments):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.com"]
        return subprocess.check_output(["git", *identity, *arguments], cwd=self.path, text=True)

    def commit(self, name, text=""):
        (self.path / name).write_text(text)
        self.git("add", ".")
        self.git("commit", "--no-gpg-sign", "-m", name)
        return self.git("rev-parse", "HEAD")[:8]

    def start(self, *arguments):
        return subprocess.Popen(
            [sys.executable, "-c", self._program, *arguments],
            cwd=self.path,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def check(self, *arguments, status):
        process = self.start(*arguments)
        output = process.communicate()[0]
        assert process.returncode == status, output
        return output

    def ran(self):
        path = self.path / "build/ran"
        return "".join(path.read_text().split()) if path.exists() else ""

    def waiting_step(self):
        wait_for((self.path / "build/pid").exists)
        step = psutil.Process(int((self.path / "build/pid").read_text()))
        wait_for(lambda: step.name() == "sleep")
        return step


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_check_continues_after_an_interruption(tmp_path, number):
    project = Project(tmp_path, a="true", b=WAITS_ONCE, c="true")
    process = project.start()
    step = project.waiting_step()
    process.send_signal(number)
    assert re.search(r"x/a +passed .*\nx/b +not run\nx/c +not run", process.communicate()[0])
    assert process.returncode == 1
    assert not step.is_running()
    assert "3 of 3 steps passed" in project.check(status=0)
    assert project.ran() == "abbc"


def test_step_of_a_killed_check_blocks_the_next_check_until_it_ends(tmp_path):
    project = Project(tmp_path, a="true", b=WAITS_ONCE)
    with project.start() as process:
        step = project.waiting_step()
        process.kill()
    assert "still running" in project.check(status=1)
    step.kill()
    subprocess.run(["flock", tmp_path / "build/release-check/lock", "true"], check=True)
    project.check(status=0)
    assert project.ran() == "abb"


def test_failed_step_is_rerun_only_on_request_and_the_table_names_each_commit(tmp_path):
    project = Project(tmp_path, a="test -e fix | cat", b="true")
    first = project.commit("first")
    for _ in range(2):
        assert re.search(r"x/a +FAILED", project.check(status=1))
    second = project.commit("fix")
    output = project.check("--failed", status=0)
    assert re.search(rf"x/a +passed +\S+ +{second}.*\nx/b +passed +\S+ +{first}", output)
    assert project.ran() == "aba"
    project.check(status=0)
    assert project.ran() == "abab"


def test_pass_without_a_fix_is_shown_as_a_rerun(tmp_path):
    project = Project(tmp_path, a="! mkdir build/second")
    project.check(status=1)
    assert re.search(r"x/a +passed on rerun", project.check("--failed", status=0))


def test_skipped_test_fails_its_step(tmp_path):
    options = "--disable-plugin-autoload -p tests.plugins.selection -p no:cacheprovider"
    project = Project(tmp_path, a=f"{sys.executable} -B -m pytest {options}")
    commit = project.commit("test_a.py", "import pytest\ndef test_a(): pytest.skip()")
    project.check(status=1)
    assert "1 failed" in (tmp_path / f"build/release-check/{commit}/x-a.log").read_text()


def test_hanging_step_is_ended(tmp_path):
    limits = "runner.HANG_SECONDS = runner.CLEANUP_SECONDS = 0.1"
    project = Project(tmp_path, settings=limits, a="trap '' INT; exec sleep 600")
    assert re.search(r"x/a +TIMED OUT", project.check(status=1))


def test_no_step_runs_with_a_wrong_name_uncommitted_changes_or_a_missing_tool(tmp_path):
    project = Project(tmp_path, a="true")
    assert "No step or group is named y" in project.check("x", "y", status=1)
    (tmp_path / "missing").touch()
    assert "Commit or remove" in project.check(status=1)
    project.commit("missing")
    assert "A prerequisite is missing" in project.check(status=1)
    assert project.ran() == ""


def test_result_is_dropped_if_the_checkout_changes_during_the_step(tmp_path):
    project = Project(tmp_path, a="touch edited")
    assert re.search(r"x/a +not run", project.check(status=1))


def test_failure_is_stored_even_if_the_step_leaves_a_file_and_a_process(tmp_path):
    project = Project(tmp_path, a="touch core; sleep 600 & false")
    project.check(status=1)
    (tmp_path / "core").unlink()
    lock = ["flock", "--nonblock", tmp_path / "build/release-check/lock", "true"]
    wait_for(lambda: subprocess.call(lock) == 0)
    assert re.search(r"x/a +FAILED", project.check(status=1))
    assert project.ran() == "a"


def test_step_cleans_up_after_the_terminal_is_closed(tmp_path):
    step = f"trap '{sys.executable} -c pass; touch build/clean' EXIT; sh -c '{WAITS_ONCE}'"
    project = Project(tmp_path, settings="import signal; signal.signal(1, signal.SIG_DFL)", a=step)
    with project.start() as process:
        project.waiting_step()
        process.stdout.close()
        process.send_signal(signal.SIGHUP)
    assert (tmp_path / "build/clean").exists()


def test_steps_have_distinct_names_and_name_paths_that_exist():
    assert len({it.name for it in STEPS}) == len(STEPS)
    paths = {path for it in STEPS for path in re.findall(r"tests/[\w/.]+", it.command)}
    assert [it for it in paths if not (ROOT / it).exists()] == []


def test_weekly_workflow_runs_every_group():
    (job,) = yaml.safe_load((ROOT / ".github/workflows/long.yml").read_text())["jobs"].values()
    assert set(job["strategy"]["matrix"]["group"]) == {it.group for it in STEPS}
