"""Starts a systemd service, prints its journal, and exits with its result.

This is the program `$CRONCORD_RUN_SERVICE`, which the job of an adopted timer calls. Stored jobs
rely on its argument and on `NOTHING_TO_DO`. It imports everything at its start, so an upgrade
cannot affect a run.

The service is not a child of the run, so the run's CPU and memory usage does not include it. A
restart of the node or of the guard unit, as by needrestart, does not affect a run. A message from
`logger` can be missing from the log, because journald cannot tell the unit of an exited process.
"""

import fcntl
import json
import os
import pwd
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, TextIO

if not __package__:  # run as a script, so the package may not be on sys.path
    sys.path.append(str(Path(__file__).parents[3]))

from croncord.protocol.systemd_units import (
    ENVIRONMENT,
    GUARD_DEPENDENCY,
    GUARD_PREFIX,
    NOTHING_TO_DO,
    RESTART_MINUTES_MAX,
    RESTARTS_MAX,
    UnitState,
)
from croncord.text.error_line import ABOUT_SERVICE

_SIGNAL_BASE: Final = 128
_STOPPED: Final = _SIGNAL_BASE + signal.SIGTERM
_CALL_SECONDS: Final = 20
_POLL_SECONDS: Final = 5.0
_NOTICE: Final = "5"
_LOCKS: Final = Path("/run/croncord-services")
_WAKING: Final = (signal.SIGTERM, signal.SIGUSR1)
_SUPPRESSED: Final = "a596d6fe7bfa4994828e72309e95d61e"
"""The ID of journald's message about dropped lines."""
_RATE_INTERVAL_MICROSECONDS: Final = 30_000_000
_RATE_BURST: Final = 10_000
"""journald's defaults."""
_RATE_ADVICE: Final = "to keep all lines, raise LogRateLimitBurst= in the service"


def _call(program: str, *arguments: str, seconds: float | None = _CALL_SECONDS) -> str:
    """Return the output of one of systemd's programs. Raises OSError."""
    with _spawn(program, *arguments) as process:
        try:
            output, errors = process.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            raise OSError(f"{program} {arguments[0]} did not finish within {seconds} s") from None
    if process.returncode:
        raise OSError(f"{program} {arguments[0]} failed: {errors.strip()}")
    return output


def _spawn(*command: str, stderr: int | None = subprocess.PIPE) -> subprocess.Popen[str]:
    return subprocess.Popen(  # noqa: S603 - unit names follow `--`
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=stderr,
        encoding="utf-8",
        errors="replace",
        env=ENVIRONMENT,
    )


def _state_of(unit: str) -> UnitState:
    return UnitState.parse(_call("systemctl", "show", "--", unit, seconds=None))


def _log(text: str) -> None:
    """Print lines that become the run's error only if the service has printed nothing."""
    for line in text.split("\n"):
        _print(f"{ABOUT_SERVICE}{line}".encode(), sys.stderr)


def _warn(text: str) -> None:
    _print(f"::warning {text}".encode())


def _print(line: bytes, stream: TextIO | None = None) -> None:
    file = (stream or sys.stdout).buffer
    with suppress(BrokenPipeError):  # the shim has died, and the service still needs a clean stop
        file.write(line + b"\n")
        file.flush()


class _LineRate:
    """Counts a service's lines as journald does, which reports dropped ones only with a later line."""

    def __init__(self) -> None:
        self.lines = 0
        """In the current interval."""
        self._ends_at = 0

    def count(self, microseconds: int) -> None:
        if microseconds > self._ends_at:
            self.lines = 0
            self._ends_at = microseconds + _RATE_INTERVAL_MICROSECONDS
        self.lines += 1

    @property
    def is_at_limit(self) -> bool:
        """Free disk space raises the limit, in steps of a quarter."""
        return self.lines >= _RATE_BURST and self.lines % (_RATE_BURST // 4) == 0


class Journal:
    """Prints what a service logs, and systemd's complaints about it."""

    def __init__(self, service: UnitState) -> None:
        self._service = service
        self._cursor = ""
        self._stream_units: dict[str, str] = {}
        self._rate = _LineRate()
        self.other_invocation: str | None = None
        """A later start of the service, whose lines are not the run's."""
        self.has_stop = False
        self.last_remark = ""
        """systemd's last message that was not printed. It names an unmet condition."""

    @contextmanager
    def followed(self) -> Iterator[None]:
        """Print the entries that are written during this context."""
        self._sync()
        with self._reader("--lines=1") as newest:
            for line in newest.stdout or ():
                self._cursor = json.loads(line)["__CURSOR"]
        follower = self._reader("--follow", *self._selection())
        thread = threading.Thread(target=self._copy, args=(follower,))
        thread.start()
        try:
            yield
        finally:
            follower.kill()
            thread.join()
            self._sync()
            if self._copy(self._reader(*self._selection())):
                _warn("the log may be incomplete, because journalctl failed")
            if self._rate.is_at_limit:
                _warn(f"journald has probably dropped the end of the log; {_RATE_ADVICE}")

    def _sync(self) -> None:
        namespace = self._service["LogNamespace"]
        try:
            _call("journalctl", "--sync")
            if namespace and Path(f"/run/systemd/journal.{namespace}").exists():
                _call("journalctl", "--sync", f"--namespace={namespace}")
        except OSError as error:
            _log(f"the log may be incomplete: {error}")

    def _reader(self, *arguments: str) -> subprocess.Popen[str]:
        options = ["--quiet", "--all", "--boot", "--output=json"]
        if namespace := self._service["LogNamespace"]:
            options.append(f"--namespace=+{namespace}")
        return _spawn("journalctl", *options, *arguments, stderr=None)

    def _selection(self) -> Iterator[str]:
        service = self._service
        yield "--no-tail"
        if self._cursor:  # --after-cursor skips an entry if the cursor's own does not match
            yield f"--cursor={self._cursor}"
        yield from (f"_SYSTEMD_UNIT={service['Id']}", "+", f"UNIT={service['Id']}")
        yield from ("+", f"MESSAGE_ID={_SUPPRESSED}", f"OBJECT_SYSTEMD_UNIT={service['Id']}")
        # journald cannot tell the unit of a process that has already exited, except for root's.
        commands = "\n".join(service[it] for it in service.properties if it.startswith("Exec"))
        paths = re.findall(r"^\{ path=(.+?) ; ", commands, re.MULTILINE)
        if names := {service["SyslogIdentifier"] or Path(it).name for it in paths}:
            yield from ("+", "_TRANSPORT=stdout", *(f"SYSLOG_IDENTIFIER={it}" for it in names))

    def _copy(self, reader: subprocess.Popen[str]) -> int:
        with reader:
            for line in reader.stdout or ():
                if line.endswith("\n"):  # a killed reader may leave half a line
                    self.take(entry := json.loads(line))
                    if "UNIT" in entry:
                        os.kill(os.getpid(), signal.SIGUSR1)
        return reader.returncode

    def take(self, entry: Mapping[str, Any]) -> None:
        is_repeated, self._cursor = entry["__CURSOR"] == self._cursor, entry["__CURSOR"]
        invocation = entry.get("_SYSTEMD_INVOCATION_ID") or entry.get("INVOCATION_ID", "")
        if is_repeated or invocation == self.other_invocation:
            return
        message = _as_bytes(entry.get("MESSAGE") or "")
        if entry.get("_PID") == "1":
            self._take_from_systemd(entry, message.decode(errors="replace"))
        elif entry.get("MESSAGE_ID") == _SUPPRESSED and "N_DROPPED" in entry:
            if self._rate.lines:  # before the first line, it is about an earlier run
                _warn(f"journald dropped {entry['N_DROPPED']} lines of the log; {_RATE_ADVICE}")
        elif ("UNIT" in entry and entry.get("_UID") == "0") or self._is_own(entry):
            self._rate.count(int(entry["__MONOTONIC_TIMESTAMP"]))
            _print(message)

    def _take_from_systemd(self, entry: Mapping[str, Any], message: str) -> None:
        self.has_stop |= entry.get("JOB_TYPE") == "stop"
        if "UNIT_RESULT" in entry or entry.get("JOB_RESULT") == "failed":
            return  # "Failed to start" also follows a start; the run's last line has the result
        if entry.get("PRIORITY", _NOTICE) <= _NOTICE:
            _log(message)
        else:
            self.last_remark = message

    def _is_own(self, entry: Mapping[str, Any]) -> bool:
        service = self._service
        stream = entry.get("_STREAM_ID", "")
        unit: str = entry.get("_SYSTEMD_UNIT") or self._stream_units.get(stream, "")
        if unit:
            self._stream_units[stream] = unit
            return unit == service["Id"]
        user = service["User"] or "0"
        with suppress(KeyError):  # an ID, or a dynamic user
            user = str(pwd.getpwnam(user).pw_uid)
        return service["DynamicUser"] == "yes" or entry.get("_UID") == user


def _as_bytes(value: str | int | list[Any]) -> bytes:
    """Journalctl writes a binary field as a list of bytes, and a repeated one as a list of values."""
    if isinstance(value, list):
        return b"".join(map(_as_bytes, value))
    return value.encode() if isinstance(value, str) else bytes([value])


@contextmanager
def _guard(unit: str, lock: Path) -> Iterator[None]:
    """Have a transient unit kill the service if this process dies, which releases `lock`.

    It waits for no other unit, so anyone can restart it. A shutdown stops it at once, so the service
    then gets all the time that its unit allows.
    """
    name = f"{GUARD_PREFIX}{os.urandom(6).hex()}.service"
    quoted = shlex.quote(unit)
    kill = f"systemctl stop --no-block -- {quoted}; systemctl kill --signal=KILL -- {quoted}; true"
    _call(
        *("systemd-run", "--quiet", "--collect", f"--unit={name}"),
        f"--description=CronCord run of {unit}",
        f"--property={GUARD_DEPENDENCY}=" + unit.replace("\\", "\\\\"),
        *("flock", str(lock), "sh", "-c", kill),
        seconds=None,
    )
    yield
    try:
        _call("systemctl", "stop", name, seconds=None)
    except OSError:
        if not _state_of(name).is_down:
            raise


class Outcome(NamedTuple):
    code: int
    text: str = ""
    """Follows the service's name in the log."""
    is_cause: bool = False
    """Whether the service was ended from outside, which says more than its last ordinary line."""


def outcome_of(before: UnitState, after: UnitState, start_error: str, *, has_stop: bool) -> Outcome:
    """Judge a start by the states around it. `systemctl start` also fails if systemd is upgraded.

    The exit code is 1 if a failed service's own code is 0 or `NOTHING_TO_DO`, and also for a start
    limit or a failed dependency or assertion.
    """
    has_started = after["InvocationID"] != before["InvocationID"]
    if after.was_skipped and not start_error:
        return Outcome(NOTHING_TO_DO, "has nothing to do, because a condition is not met")
    if not has_started and start_error:
        return Outcome(1, f"did not start: {start_error}")
    is_complete = after["Type"] == "oneshot" and not start_error
    if not has_started:  # without the guard, as in a shutdown, systemd unloads the service
        discarded = "was stopped on the host, which has discarded its result"
        return Outcome(0) if is_complete else Outcome(_STOPPED, discarded, is_cause=True)
    if after.stays_active:
        return Outcome(0, "has started and stays active")
    # systemd counts SIGTERM as a success of any service but a oneshot, although the work is undone.
    ending = (after["Result"], after["ExecMainCode"], after["ExecMainStatus"])
    is_terminated = ending == ("success", str(os.CLD_KILLED), str(signal.SIGTERM))
    has_stop |= is_terminated and "TERM" not in after["SuccessExitStatus"]
    if not is_complete and (has_stop or start_error.endswith(" canceled.")):
        return Outcome(_STOPPED, "was stopped on the host before it finished", is_cause=True)
    return Outcome(0) if after["Result"] == "success" else _failure(before, after)


def _failure(before: UnitState, after: UnitState) -> Outcome:
    is_cause = after["Result"] not in ("exit-code", "start-limit-hit")
    # As an error, "failed" would outrank a problem that the service has named before its timeout.
    failed = f"{'ended' if is_cause else 'failed'} with the result {after['Result']}"
    main_start = "ExecMainStartTimestampMonotonic"
    status = int(after["ExecMainStatus"]) if after[main_start] != before[main_start] else 0
    if status and int(after["ExecMainCode"]) != os.CLD_EXITED:
        return Outcome(_SIGNAL_BASE + status, f"{failed}, signal {status}", is_cause)
    text = f"{failed}, exit code {status}" if status else failed
    return Outcome(1 if status in (0, NOTHING_TO_DO) else status, text, is_cause)


class Retries:
    """Decides when a run stops waiting for the restarts of a failed service."""

    def __init__(self) -> None:
        self.are_exhausted = False
        self._attempts: set[str] = set()
        """NRestarts would not do, because it can include the restarts of earlier runs."""
        self._first_failure: float | None = None

    def observe(self, state: UnitState, now: float) -> None:
        """Take a state of the service after its start."""
        is_next_attempt = bool(self._attempts) and state["InvocationID"] not in self._attempts
        self._attempts.add(state["InvocationID"])
        if (
            not state.awaits_retry and not is_next_attempt
        ):  # an attempt may take as long as it needs
            return
        if self._first_failure is None:
            self._first_failure = now
        failed_restarts = len(self._attempts) - (1 if state.awaits_retry else 2)
        is_overdue = now - self._first_failure >= RESTART_MINUTES_MAX * 60
        self.are_exhausted = failed_restarts >= RESTARTS_MAX or is_overdue


class _Run:
    def __init__(self, unit: str) -> None:
        self._unit = unit
        self._is_killed = False
        self._retries = Retries()

    def carry_out(self) -> Outcome:
        """Start the service unless it is active, or follow its restarts after a failure. Raises OSError."""
        state = _state_of(self._unit)
        if not state.is_loaded:
            return Outcome(1, f"cannot start, because its unit is {state['LoadState']}")
        if state["ActiveState"] == "deactivating":
            _log(f"waiting for {self._unit} to stop")
            for it in self._states():
                if self._is_killed or it["ActiveState"] != "deactivating":
                    break
        _LOCKS.mkdir(0o700, exist_ok=True)
        lock = _LOCKS / state["Id"]
        with lock.open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return Outcome(NOTHING_TO_DO, "was already started by another run")
            state = _state_of(self._unit)
            if not state.is_down and not state.is_retried:
                return Outcome(NOTHING_TO_DO, "is already active, so there is nothing to start")
            return self._start(Journal(state), lock)

    def _start(self, journal: Journal, lock: Path) -> Outcome:
        with journal.followed(), _guard(self._unit, lock):
            before = _state_of(self._unit)
            if self._is_killed or signal.SIGTERM in signal.sigpending():
                return Outcome(_STOPPED, "was not started")
            if before.is_retried:
                _log(f"{self._unit} has failed before, so this run follows its restarts")
                before = UnitState()  # the current attempt counts as this run's
            starter = _spawn("systemctl", "start", "--", self._unit)
            after = self._wait(before, starter, journal)
            starter.kill()
            errors = starter.communicate()[1].strip()
        error = (errors or "systemctl start failed") if starter.returncode else ""
        if journal.other_invocation:
            if after["Type"] == "oneshot" and not error:
                return Outcome(0)
            restarted = "was restarted on the host; this run does not follow the new start"
            return Outcome(1, restarted, is_cause=True)
        if self._is_killed:
            if after["ControlGroup"]:  # systemd removes an empty one
                _warn(f"processes of {self._unit} are still running, as its KillMode allows")
            return Outcome(_STOPPED, "has stopped; units that it depends on were left alone")
        if self._retries.are_exhausted:
            return Outcome(1, "keeps failing; systemd goes on restarting it after this run")
        outcome = outcome_of(before, after, error, has_stop=journal.has_stop)
        if outcome.code == NOTHING_TO_DO and journal.last_remark:
            _log(journal.last_remark)
        return outcome

    def _wait(
        self, before: UnitState, starter: subprocess.Popen[str], journal: Journal
    ) -> UnitState:
        """Return the state in which the run ends. Stop the service if the run is killed."""
        own = ""
        is_stopping = False
        has_answer = False
        states = self._states()
        while True:
            state = next(states)
            if (current := state["InvocationID"]) != before["InvocationID"]:
                if own and current not in (own, "") and state["NRestarts"] == "0":
                    journal.other_invocation = current
                    return state
                own = current
            if self._is_killed and not is_stopping:
                starter.kill()
                starter.wait()
                self._stop()
                is_stopping = True
            elif has_answer and (state.is_down or (state.stays_active and not state.has_job)):
                return state
            elif own and not (is_stopping or state.is_down or state.stays_active):
                self._retries.observe(state, time.monotonic())
                if self._retries.are_exhausted:
                    return state
            # The state that ends the run must be newer than the answer to the start.
            if not has_answer and starter.poll() is not None:
                has_answer = True
                states = self._states()

    def _stop(self) -> None:
        _log(f"stopping {self._unit}; it gets SIGKILL when the run's grace period ends")
        try:
            _call("systemctl", "stop", "--no-block", "--", self._unit)
        except OSError as error:
            _warn(f"{self._unit} is still running: {error}")

    def _states(self) -> Iterator[UnitState]:
        """Yield the service's state now, after each message of systemd, and every few seconds."""
        began = time.monotonic()
        while True:
            try:
                yield _state_of(self._unit)
            except OSError as error:  # systemd does not answer during its own upgrade
                _log(f"{error}; trying again")
            seconds = min(0.1 + (time.monotonic() - began) / 2, _POLL_SECONDS)
            if woken := signal.sigtimedwait(_WAKING, seconds):
                self._is_killed |= woken.si_signo == signal.SIGTERM
                began = time.monotonic()


def main(unit: str) -> int:
    # A kill sends SIGTERM to the children too. They inherit this mask, and so finish their work.
    signal.pthread_sigmask(signal.SIG_BLOCK, _WAKING)
    try:
        outcome = _Run(unit).carry_out()
    except OSError as error:
        outcome = Outcome(1, f"could not be run: {error}", is_cause=True)
    if outcome.is_cause:
        _print(f"{unit} {outcome.text}".encode(), sys.stderr)
    elif outcome.text:
        _log(f"{unit} {outcome.text}")
    return outcome.code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
