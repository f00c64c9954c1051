"""The procedures of docs/operate/container-recovery.md, as Bash scripts."""

import re

from tests.support.manual import blocks

PAGE = "operate/container-recovery.md"
DAMAGE = (
    "cd /var/lib/croncord/raft/journal; seq 9999 >new; chown --reference=. new; mv new data.mdb"
)
AWAIT_BACKUP = """until croncord cluster restore /var/lib/croncord/backups --dry-run --json | grep '"jobs": *[1-9]'
do sleep 2; done"""
"""Ends when the member has an automatic backup with a job."""


class RecoveryGuide:
    """The commands for `platform`, which is a heading of the page."""

    def __init__(self, platform: str) -> None:
        self.stop, self._restore_file, self._start, *self._after_restore = blocks(PAGE, platform)
        (self._rejoin,) = blocks(PAGE, "Preparing the other members")
        for_kubernetes, for_compose = blocks(PAGE, "Copying backups out")
        self.copy_out = for_compose if platform == "Compose" else for_kubernetes

    def restore_file(self) -> str:
        return self._procedure(self._restore_file, *self._after_restore)

    def restore_automatic(self, first: str) -> str:
        return self._procedure(_on(first, "Restoring an automatic backup"), *self._after_restore)

    def recover(self, first: str) -> str:
        return self._procedure(_on(first, "Recovering the quorum"))

    def _procedure(self, repair: str, *last: str) -> str:
        """Start over once before the members start, as a user who was interrupted does."""
        steps = [self.stop, repair, self._rejoin.replace("|| break", "|| exit")]
        return "\n".join(["exec 2>&1", *steps, *steps, self._start, *last])


def members_with_data(printed: str) -> set[str]:
    return set(re.findall(r"The last Raft entry on (\S+) is number \d+, term [1-9]", printed))


def _on(first: str, heading: str) -> str:
    compare, repair = blocks(PAGE, heading)
    return f"{compare} || true\nFIRST={first}\n{repair}"
