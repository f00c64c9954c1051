"""What systemd knows of this machine's node that does not run, for `croncord doctor`."""

import re
import subprocess
from typing import Final

from croncord.domain.health import HealthCheck

_UNIT: Final = "croncord.service"
_WAIT_SECONDS: Final = 5
_SAID: Final = re.compile(r"^error: (?P<message>.+)(?:\nhint: (?P<hint>.+))?", re.MULTILINE)
_LOG: Final = f"For details, run: journalctl -u {_UNIT.removesuffix('.service')} -n 20"


def own_service() -> HealthCheck | None:
    """Return why the service does not run, in its own last words; None if it runs, or there is none."""
    shown = _asked(
        "systemctl", "show", _UNIT, "--property=LoadState,ActiveState,Result,InvocationID"
    )
    facts = dict(line.partition("=")[::2] for line in shown.splitlines())
    if facts.get("LoadState") != "loaded" or facts.get("ActiveState") == "active":
        return None
    if facts.get("Result") == "success" and facts.get("ActiveState") == "inactive":
        advice = "Start the service and enable it at boot: systemctl enable --now croncord"
        return HealthCheck("service", "bad", f"{_UNIT} is stopped", advice)
    start = facts.get("InvocationID", "")
    its_log = (f"_SYSTEMD_INVOCATION_ID={start}", "+", f"INVOCATION_ID={start}")
    said = list(_SAID.finditer(_asked("journalctl", "--output=cat", "--lines=50", *its_log)))
    if said:
        message, hint = said[-1]["message"], said[-1]["hint"] or _LOG
    else:
        errors = _asked("journalctl", "--output=cat", "--priority=err", "--lines=50", *its_log)
        first = next(iter(errors.strip().splitlines()), "")  # the others follow from it
        message, hint = first or f"systemd reports the result {facts.get('Result')}", _LOG
    return HealthCheck("service", "bad", f"{_UNIT} failed to start: {message}", hint)


def _asked(*command: str) -> str:
    """Return what a program of systemd prints; nothing where there is none, or it is not told."""
    try:
        asked = subprocess.run(  # noqa: S603  # words of our own
            command,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_WAIT_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return asked.stdout
