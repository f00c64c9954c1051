"""The restart of a node within its process, which its service manager does not notice."""

import os
import sys
from collections.abc import Mapping
from typing import NoReturn

from croncord.upgrades import former_user


def restart(environment: Mapping[str, str]) -> NoReturn:
    """Re-execute this process, so that it starts in the role stored in the data directory."""
    command = [sys.executable, *sys.orig_argv[1:]]
    os.execve(sys.executable, command, former_user.leave(environment))  # noqa: S606  # itself
