"""Passes each committed entry to the state machine exactly once.

Fixes scenarios s5 (an exception is retried on every tick forever) and s6 (an exception in a
callback applies the command twice). Here, an exception stops the node before it can diverge.
"""

from croncord.raft.engine.pysyncobj_base import REGULAR, Halted, PySyncObjBase

ENTRIES_PER_TICK = 4096


class HandOver(PySyncObjBase):
    """Delivers all committed entries, once each and in order."""

    def hand_over(self) -> bool:
        """Deliver committed entries, a limited number per tick to keep heartbeats on time."""
        applied, commit = self.applied_index, self.commit_index
        if commit <= applied:
            return False
        first = self.log.first_index
        end = min(commit, applied + ENTRIES_PER_TICK)
        for command, index, term in self.log[applied + 1 - first : end + 1 - first]:
            applied += 1
            if index != applied:
                raise Halted(f"Entry {applied} is missing from the Raft log")
            if command[:1] == REGULAR:
                try:
                    self.machine.committed(index, term, command[1:])
                except Exception as error:
                    raise Halted(
                        f"Cannot pass Raft entry {index} to the state machine: {error!r}"
                    ) from error
        self.applied_index = applied
        return False
