"""The state of this host's croncord.service, as systemd reports it."""

import re
import subprocess
from collections.abc import Sequence
from typing import Final

from croncord.domain.health import HealthCheck

_UNIT: Final = "croncord.service"
_WAIT_SECONDS: Final = 5
_ERROR_LINES: Final = re.compile(r"^error: (?P<message>.+)(?:\nhint: (?P<hint>.+))?", re.MULTILINE)
_LOG: Final = f"For details, run: journalctl -u {_UNIT.removesuffix('.service')} -n 20"


def own_service() -> HealthCheck | None:
    """Return why the service is not running; None if it runs or is not installed."""
    unit = unit_properties(
        "LoadState", "ActiveState", "Result", "InvocationID", "NRestarts", "StatusText"
    )
    state = unit.get("ActiveState")
    result = unit.get("Result")
    if unit.get("LoadState") != "loaded" or state in ("active", "reloading"):
        return None
    if result != "success":
        start = unit.get("InvocationID", "")
        its_log = (f"_SYSTEMD_INVOCATION_ID={start}", "+", f"INVOCATION_ID={start}")
        return _last_error(its_log) or _failure(
            _first_error(its_log) or f"systemd reports the result {result}", _LOG
        )
    if state == "inactive":
        advice = "Start the service and enable it at boot: systemctl enable --now croncord"
        return HealthCheck("service", "bad", f"{_UNIT} is stopped", advice)
    if state == "deactivating":
        return HealthCheck("service", "bad", f"{_UNIT} is stopping", _LOG)
    # Each start resets the result, so the cause of a restart is in the previous start's log.
    restarts = unit.get("NRestarts", "0")
    status = unit.get("StatusText")
    if restarts != "0" and not status and (error := _last_error((f"--unit={_UNIT}",))):
        return error
    message = f"{_UNIT} is starting" + (f": {status}" if status else "")
    if restarts != "0":
        message += f" (automatic restarts: {restarts})"
    return HealthCheck("service", "bad", message, _LOG)


def unit_properties(*names: str) -> dict[str, str]:
    """Return properties of croncord.service; none on a host without systemd."""
    shown = _output_of("systemctl", "show", _UNIT, f"--property={','.join(names)}")
    return dict(line.partition("=")[::2] for line in shown.splitlines())


def _last_error(matches: Sequence[str]) -> HealthCheck | None:
    """Return the last error that the daemon printed when it exited."""
    found = list(
        _ERROR_LINES.finditer(_output_of("journalctl", "--output=cat", "--lines=50", *matches))
    )
    return _failure(found[-1]["message"], found[-1]["hint"] or _LOG) if found else None


def _first_error(matches: Sequence[str]) -> str:
    """Return the first log line with error priority. Later ones are its consequences."""
    errors = _output_of("journalctl", "--output=cat", "--priority=err", "--lines=50", *matches)
    return next(iter(errors.strip().splitlines()), "")


def _failure(message: str, hint: str) -> HealthCheck:
    return HealthCheck("service", "bad", f"{_UNIT} failed to start: {message}", hint)


def _output_of(*command: str) -> str:
    """Return the output of a systemd tool; empty if it is missing or times out."""
    try:
        completed = subprocess.run(  # noqa: S603  # words of our own
            command,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_WAIT_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return completed.stdout
