"""Runs `git upload-pack` as the user who may read a `file:` repository.

The arguments are that user's IDs, separated by commas, the path of git, and the repository.
It runs without the site packages, so it uses only the standard library.
"""

import os
import sys

_NO_GROUP = 65534


def main() -> None:
    ids, git, repository = sys.argv[1:]
    uid, gid, *groups = map(int, ids.split(","))
    # Only root can open the daemon's descriptors, so pass on one of this process.
    settings = os.open(os.environ["GIT_CONFIG_GLOBAL"], os.O_RDONLY)
    os.set_inheritable(settings, True)
    os.fchmod(settings, 0o644)  # a local repository has no credentials
    os.environ["GIT_CONFIG_GLOBAL"] = f"/proc/self/fd/{settings}"
    os.setgroups(groups)
    # With another real group, that user's jobs cannot trace git and change the job files.
    os.setresgid(_NO_GROUP, gid, gid)
    os.setuid(uid)
    os.execv(git, ["git", "upload-pack", repository])  # noqa: S606


if __name__ == "__main__":
    main()
