"""The Unix user of a subprocess that must not have the daemon's privileges."""

import os
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple

NOBODY: Final = 65534
"""The user and group ID that owns no file."""


class Identity(NamedTuple):
    ids: tuple[int, ...] = ()
    """The user, the group and the supplementary groups; empty to keep the daemon's."""
    variables: Mapping[str, str] = MappingProxyType({})
    """For its environment, such as `HOME`."""


OWN_IDENTITY: Final = Identity()


def switch_to(ids: Sequence[int]) -> None:
    """Give up this process's privileges. Import first: the user may be unable to read the code."""
    if ids:
        uid, gid, *groups = ids
        os.setgroups(groups)
        os.setgid(gid)
        os.setuid(uid)
