"""Runs the steps of the release check, and stores each result so that a later call can continue."""

# ruff: noqa: T201 - this is a command-line program

import argparse
import fcntl
import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

import psutil

DIRECTORY = Path("build/release-check")
STEP_MINUTES = 15
HANG_SECONDS = 2 * STEP_MINUTES * 60
"""Ends a step. It leaves room for a machine of half the speed."""
CLEANUP_SECONDS = 60
_RESULTS = DIRECTORY / "results.json"


@dataclass(frozen=True)
class Step:
    name: str
    """GROUP/NAME, where the group is one of tests/tools.sh."""
    command: str
    is_default: bool = True

    @property
    def group(self) -> str:
        return self.name.partition("/")[0]


@dataclass(frozen=True)
class Result:
    step: str
    commit: str
    tree: str
    outcome: str
    seconds: float
    log: str

    @property
    def passed(self) -> bool:
        return self.outcome.startswith("passed")


def main(steps: list[Step]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="steps, groups, or `all`")
    parser.add_argument(
        "--failed",
        action="store_true",
        help="rerun failed steps, and keep those that passed on an earlier commit",
    )
    parser.add_argument("--list", action="store_true", help="print the steps and their commands")
    arguments = parser.parse_args()
    chosen = _choose(steps, arguments.names)
    if arguments.list:
        print("\n".join(f"{it.name}\n    {it.command}" for it in chosen))
        return 0
    signal.signal(signal.SIGINT, _interrupt)
    signal.signal(signal.SIGTERM, _interrupt)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # under nohup
        signal.signal(signal.SIGHUP, _interrupt)
    sys.stdout.reconfigure(line_buffering=True)
    check = Check(chosen, reruns_failed=arguments.failed)
    try:
        check.run()
    except KeyboardInterrupt:
        print("\nInterrupted. Run the same command to continue.")
    finally:
        passed = check.report()
    return 0 if passed else 1


def _interrupt(*_):
    # The terminal, the shell and make each pass these on, and a second one would end the cleanup.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise KeyboardInterrupt


def _choose(steps, names):
    if not names:
        return [it for it in steps if it.is_default]
    known = {"all"}.union(*((it.name, it.group) for it in steps))
    if unknown := set(names) - known:
        sys.exit(f"No step or group is named {min(unknown)}. To list them, add STEPS=all LIST=1.")
    return [it for it in steps if {"all", it.name, it.group} & set(names)]


class Check:
    """The chosen steps on the commit that is checked out."""

    def __init__(self, steps, *, reruns_failed):
        self._steps, self._reruns_failed = steps, reruns_failed
        self._tree = _committed_tree()
        if self._tree is None:
            sys.exit("The release check tests a commit. Commit or remove what `git status` lists.")
        self._commit = _git("rev-parse", "--short=8", "HEAD")
        (DIRECTORY / self._commit).mkdir(parents=True, exist_ok=True)
        self._lock = _lock()
        self._results = _load_results()

    def run(self):
        due = [it for it in self._steps if self._is_due(it)]
        groups = sorted({it.group for it in due})
        if due and subprocess.call(["tests/tools.sh", *groups]) != 0:
            sys.exit("A prerequisite is missing, so no step has run.")
        for number, step in enumerate(due, 1):
            result = self._run_step(step, f"[{number}/{len(due)}]")
            print(f"    {result.outcome} after {result.seconds / 60:.1f} minutes")
            is_unchanged = _committed_tree() == self._tree
            if is_unchanged or not result.passed:
                self._results.append(result)
                _store_results(self._results)
            if not is_unchanged:
                sys.exit(f"The checkout changed during {step.name}; see `git status`.")

    def report(self) -> bool:
        """Print the table, and return whether every step has passed."""
        width = max(len(it.name) for it in self._steps)
        print(f"\n{'step':{width}}  {'result':15}  minutes  commit    log")
        results = {it.name: self._result_of(it) for it in self._steps}
        for name, it in results.items():
            if it is None:
                print(f"{name:{width}}  not run")
            else:
                print(
                    f"{name:{width}}  {it.outcome:15}  {it.seconds / 60:7.1f}  {it.commit}  {it.log}"
                )
        ended = [it for it in results.values() if it]
        passed = [it for it in ended if it.passed]
        print(f"\n{len(passed)} of {len(results)} steps passed.")
        if earlier := sum(it.tree != self._tree for it in passed):
            print(f"{earlier} of them ran on another commit than {self._commit}.")
        if long := [it.step for it in ended if it.seconds > STEP_MINUTES * 60]:
            print(f"Split these steps, which took over {STEP_MINUTES} minutes: {' '.join(long)}")
        if len(passed) < len(ended):
            print("After a fix, add FAILED=1 to rerun only the failed steps.")
        return len(passed) == len(results)

    def _result_of(self, step):
        results = [it for it in self._results if it.step == step.name]
        of_tree = [it for it in results if it.tree == self._tree]
        if of_tree:
            return of_tree[-1]
        return results[-1] if results and self._reruns_failed else None

    def _is_due(self, step):
        result = self._result_of(step)
        return result is None or (self._reruns_failed and not result.passed)

    def _run_step(self, step, position):
        log = DIRECTORY / self._commit / f"{step.name.replace('/', '-')}.log"
        print(f"{position} {step.name}, log: {log}")
        earlier, start = self._result_of(step), time.monotonic()
        outcome = _execute(step.command, log, self._lock)
        if outcome == "passed" and earlier and earlier.tree == self._tree:
            outcome = "passed on rerun"
        seconds = time.monotonic() - start
        return Result(step.name, self._commit, self._tree, outcome, seconds, str(log))


def _execute(command, log, lock):
    with log.open("a") as output:
        print(f"$ {command}", file=output, flush=True)
        process = subprocess.Popen(
            ["bash", "-eo", "pipefail", "-c", command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            # The caller's own pytest options could deselect tests.
            env=os.environ | {"PYTEST_ADDOPTS": "--no-skips", "PYTHONUNBUFFERED": "1"},
            start_new_session=True,
            pass_fds=[lock],  # a step that outlives this process still uses the test hosts
        )
    try:
        return "passed" if process.wait(HANG_SECONDS) == 0 else "FAILED"
    except subprocess.TimeoutExpired:
        return "TIMED OUT"
    finally:
        if process.poll() is None:
            _stop(process.pid)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def _stop(pid):
    """Let a step remove its hosts and nodes, then kill what is left, also in other sessions."""
    step = psutil.Process(pid)
    processes = [step, *step.children(recursive=True)]
    os.killpg(pid, signal.SIGINT)
    try:
        with suppress(OSError):  # the terminal may be closed
            print("\nStopping the step. Press Ctrl-C to skip its cleanup.")
        psutil.wait_procs(processes, CLEANUP_SECONDS)
    finally:
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.kill()


def _lock() -> int:
    path = DIRECTORY / "lock"
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"A release check or one of its steps is still running; it has {path} open.")
    return descriptor


def _load_results() -> list[Result]:
    if not _RESULTS.exists():
        return []
    try:
        return [Result(**it) for it in json.loads(_RESULTS.read_text())]
    except (ValueError, TypeError) as error:
        sys.exit(f"{_RESULTS} is damaged ({error}). Delete it to start again.")


def _store_results(results):
    partial = _RESULTS.with_suffix(".partial")
    with partial.open("w") as file:
        print(json.dumps([asdict(it) for it in results], indent=1), file=file, flush=True)
        os.fsync(file)
    partial.replace(_RESULTS)


def _committed_tree() -> str | None:
    if _git("status", "--porcelain"):
        return None
    return _git("rev-parse", "HEAD^{tree}")


def _git(*arguments) -> str:
    return subprocess.check_output(["git", *arguments], text=True).rstrip()
