"""Reads and edits the crontabs and timers of one host. It runs in a subprocess of the node."""

from typing import Final

OWN_DIRECTORY: Final = "var/backups/croncord"
RELEASED_LOCALLY: Final = f"{OWN_DIRECTORY}/released-locally"
"""Exists if entries were released while the node was stopped. Both are relative to the root."""
