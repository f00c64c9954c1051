"""Container init (PID 1): starts the node, forwards signals and reaps orphaned processes.

A process that outlives its script becomes a child of PID 1, and remains a zombie until PID 1 waits
for it.
"""

import os
import signal
from collections.abc import Callable, Mapping
from typing import Final

from croncord.cli.errors import report
from croncord.cli.output import note
from croncord.daemon.setup.service_unit import EXIT_INVALID_SETTINGS
from croncord.errors import ConfigError, NodeRemoved

PASSED_ON: Final = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1}
EXIT_DELAY: Final = "CRONCORD_EXIT_DELAY_SECONDS"
"""Not a field of `Settings`, because it must work when the settings cannot be read."""
_EXIT_DELAY_MAX: Final = 86_400


def start_as_child(run_node: Callable[[], int]) -> int:
    """Run the node in a child process, and return its exit status."""
    try:
        delay = _exit_delay(os.environ)
    except ConfigError as error:
        report(error)
        return EXIT_INVALID_SETTINGS
    signal.pthread_sigmask(signal.SIG_BLOCK, PASSED_ON)
    node = os.fork()
    if not node:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, PASSED_ON)
        return run_node()
    for number in PASSED_ON:
        signal.signal(number, lambda received, _frame: os.kill(node, received))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, PASSED_ON)
    ended = 0
    status = 0
    while ended != node:
        ended, status = os.wait()
    signal.pthread_sigmask(signal.SIG_BLOCK, PASSED_ON)
    code = os.waitstatus_to_exitcode(status)
    if delay and code in (EXIT_INVALID_SETTINGS, NodeRemoved.exit_code):
        # A container's restart policy cannot exclude an exit status, and Podman restarts at once.
        note(f"The node has stopped. The container exits with status {code} in {delay} seconds.")
        signal.sigtimedwait(PASSED_ON, delay)
    return code if code >= 0 else 128 - code


def _exit_delay(environment: Mapping[str, str]) -> int:
    """Return the seconds to wait after an error that a restart does not fix. Raises ConfigError."""
    text = environment.get(EXIT_DELAY, "").strip() or "0"
    if not text.isdecimal() or float(text) > _EXIT_DELAY_MAX:
        raise ConfigError(
            f"{EXIT_DELAY} is {text!r}, but must be a whole number from 0 to {_EXIT_DELAY_MAX}",
            hint=f"Example: {EXIT_DELAY}=60",
        )
    return int(text)
