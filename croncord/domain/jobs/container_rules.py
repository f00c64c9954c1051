# Replicated state: CONTRIBUTING.md says how to change it.
"""The syntax of `container.volumes`."""

from typing import NamedTuple


class Volume(NamedTuple):
    """A bind mount."""

    source: str
    target: str
    is_read_only: bool


def parse_volume(text: str) -> Volume:
    """Parse `HOST_PATH:CONTAINER_PATH[:ro|:rw]`. Raises ValueError with a message for the user."""
    source, _, rest = text.partition(":")
    target, _, mode = rest.partition(":")
    if not source.startswith("/") or not target.startswith("/"):
        raise ValueError("must be two absolute paths, such as /srv/in:/in or /srv/in:/in:ro")
    if mode not in ("", "ro", "rw"):
        raise ValueError(f"has the option {mode!r}, but only ro and rw are supported")
    return Volume(source, target, mode == "ro")
