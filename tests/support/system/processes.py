"""Observations of processes that may exit at any moment."""

from contextlib import suppress

import psutil


def has_ended(process: psutil.Process | int) -> bool:
    with suppress(psutil.NoSuchProcess):
        if isinstance(process, int):
            process = psutil.Process(process)
        return process.status() == psutil.STATUS_ZOMBIE
    return True


def descendants(*attributes: str, of: int | None = None) -> dict[psutil.Process, dict]:
    """Return the psutil attributes of each descendant, omitting those that exit meanwhile."""
    found = {}
    for process in psutil.Process(of).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            found[process] = process.as_dict(attributes)
    return found
