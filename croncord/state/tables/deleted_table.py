# Replicated state: CONTRIBUTING.md says how to change it.
"""The table of deleted jobs that can be restored."""

from croncord.domain.deleted_job import DELETED_JOBS_MAX, DELETED_SCRIPT_CHARACTERS_MAX, DeletedJob
from croncord.state.tables.table import Table


class DeletedTable(Table[DeletedJob]):
    """By job ID, in the order of deletion."""

    def __init__(self) -> None:
        super().__init__(DeletedJob)
        self._script_characters = 0

    def __setitem__(self, key: str, value: DeletedJob) -> None:
        self.pop(key, None)
        super().__setitem__(key, value)
        self._script_characters += len(value.job.spec.script)

    def __delitem__(self, key: str) -> None:
        self._script_characters -= len(self[key].job.spec.script)
        super().__delitem__(key)

    @property
    def is_over_limit(self) -> bool:
        return (
            len(self) > DELETED_JOBS_MAX or self._script_characters > DELETED_SCRIPT_CHARACTERS_MAX
        )
