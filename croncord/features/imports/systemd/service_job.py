"""The job that takes over only a timer's schedule, and has systemd run its service."""

import shlex
from typing import Any, Final

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import ExitCodes, JobSpec
from croncord.protocol.systemd_units import NOTHING_TO_DO

EXECUTION_FIELDS: Final = (
    *("script", "user", "environment", "working_directory", "exit_codes", "umask", "nice"),
    *("ionice", "limits", "timeout_seconds", "kill_grace_seconds"),
)
"""What an import takes from the service. An imported script is right only with all of them."""
_GRACE_SECONDS: Final = 3600
"""The maximum, so that the service's own TimeoutStopSec decides."""


def starting_fields(service: str) -> dict[str, Any]:
    command = f'exec "$CRONCORD_PYTHON" -I "$CRONCORD_RUN_SERVICE" {shlex.quote(service)}'
    return {
        "script": f"#!/bin/sh -u\n{command}\n",
        "user": "root",
        "working_directory": "/",
        "exit_codes": {"nothing": [NOTHING_TO_DO]},
        "kill_grace_seconds": _GRACE_SECONDS,
    }


def starts_service(spec: JobSpec) -> bool:
    """Whether a job got the `starting_fields` from its host, even if they were edited since."""
    return spec.origin.imported.get("exit_codes") == digest_of(ExitCodes(nothing=(NOTHING_TO_DO,)))
