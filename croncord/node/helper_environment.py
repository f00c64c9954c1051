"""The environment of the programs that fetch credentials for a node."""

import os
from typing import Final

from croncord.clock.identity import Identity

_PRIVATE_PREFIXES: Final = (
    "CRONCORD_",
    "CREDENTIALS_DIRECTORY",
    "NOTIFY_SOCKET",
    "WATCHDOG_",
    "JOURNAL_STREAM",
)


def helper_environment(user: Identity) -> dict[str, str]:
    """Return the daemon's variables, except its settings, credentials and link to systemd."""
    kept = {name: it for name, it in os.environ.items() if not name.startswith(_PRIVATE_PREFIXES)}
    return {**kept, **user.variables}
