"""Command channel: passes a notification to a program on this host.

Only programs listed in the node's own settings can run. Users who edit cluster settings can choose
among them but cannot add any. The program gets the notification as JSON on stdin, and exit status 0
confirms the delivery.
"""

import json
import os
from collections.abc import Mapping
from tempfile import TemporaryFile
from typing import Any, Final

from croncord.clock.bounded_process import TimedOut, run_bounded
from croncord.clock.identity import OWN_IDENTITY, Identity
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt
from croncord.net.proxy_variables import PROXY_VARIABLES, without_passwords
from croncord.tls.trust import CA_VARIABLES

TIMEOUT_SECONDS: Final = 30.0
_READ_BYTES: Final = 4096
_SHOWN_CHARACTERS: Final = 200


async def run_command(
    allowed: Mapping[str, str],
    name: str,
    body: dict[str, Any],
    *,
    node: str,
    user: Identity = OWN_IDENTITY,
) -> Receipt:
    """Run the allowed program with `body` on stdin. Raises DeliveryError."""
    path = allowed.get(name)
    if path is None:
        message = f"{node} does not allow the command {name}; start the node with --notify-command"
        raise DeliveryError(message, reached=False)
    environment = {
        "PATH": os.environ.get("PATH", os.defpath),
        "LANG": "C.UTF-8",
        **user.variables,
        **{it: os.environ[it] for it in (*PROXY_VARIABLES, *CA_VARIABLES) if it in os.environ},
        "CRONCORD_EVENT": body["event"],
        "CRONCORD_DELIVERY_ID": body["id"],
        "CRONCORD_JOB": body["job"]["name"] if body["job"] else "",
        "CRONCORD_RUN_ID": body["run"]["id"] if body["run"] else "",
    }
    # Use files, not pipes, because a leftover child process could keep a pipe open indefinitely.
    with TemporaryFile() as stdin_file, TemporaryFile() as stderr_file:
        stdin_file.write(json.dumps(body).encode())
        stdin_file.seek(0)
        try:
            status, _, _ = await run_bounded(
                (path,),
                seconds=TIMEOUT_SECONDS,
                stdin=stdin_file,
                stderr_file=stderr_file,
                env=environment,
                ids=user.ids,
                new_session=True,
            )
        except TimedOut:
            message = f"{name} did not finish within {TIMEOUT_SECONDS:.0f} s"
            raise DeliveryError(message, reached=True) from None
        except OSError as error:
            message = f"{name} cannot be started: {error.strerror}"
            raise DeliveryError(message, reached=False) from None
        stderr_file.seek(max(0, stderr_file.seek(0, os.SEEK_END) - _READ_BYTES))
        tail = stderr_file.read(_READ_BYTES)
    if status != 0:
        stderr = without_passwords(tail.decode(errors="replace"), environment)
        error_text = " ".join(stderr.split())[-_SHOWN_CHARACTERS:]
        how = f"exit code {status}" if status > 0 else f"signal {-status}"
        raise DeliveryError(
            f"{name}: {how}" + (f": {error_text}" if error_text else ""), reached=True
        )
    return Receipt("exit code 0")
