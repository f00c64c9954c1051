"""The changes that an import asks for, and which of them a plan accepts."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from croncord.domain.jobs.validation import composed
from croncord.domain.model import JobSpec
from croncord.errors import Invalid
from croncord.operations.job_plans import PlanError


class Change(NamedTuple):
    name: str
    spec: JobSpec | None
    """None deletes the job."""
    version: int
    """The version that the import was compared with; 0 for a new job."""
    renamed_from: str = ""
    is_unchanged: bool = False
    created_at: str = ""


class Refusal(NamedTuple):
    message: str
    status: int


class ChangeSet:
    """Changes by job name. Plan `accepted` again until `leave_out` finds nothing to remove."""

    def __init__(self, changes: Iterable[Change], rejected: Iterable[str]) -> None:
        """`rejected` names the jobs of entries that were refused before planning."""
        self.accepted = {composed(it.name): it for it in changes}
        self.refused: dict[str, Refusal] = {}
        self._leave_out_downstream(
            [it for it in map(composed, rejected) if it not in self.accepted]
        )

    @property
    def deletions(self) -> tuple[str, ...]:
        return tuple(it.name for it in self.accepted.values() if it.spec is None)

    def leave_out(self, errors: Iterable[PlanError]) -> bool:
        """Refuse the changes that have errors, and return whether there were any."""
        by_job: dict[str, list[PlanError]] = {}
        for error in errors:
            if composed(error.job) in self.accepted:
                by_job.setdefault(composed(error.job), []).append(error)
        saves = [name for name in by_job if self.accepted[name].spec]
        for name, found in by_job.items():
            self._refuse(name, describe(found), found[0].status)
        self._leave_out_downstream(saves)
        return bool(by_job)

    def _leave_out_downstream(self, removed: list[str]) -> None:
        """Refuse the dependent jobs too. A plan only warns of a missing upstream job."""
        downstream: dict[str, list[str]] = {}
        for name, change in self.accepted.items():
            if change.spec and not change.is_unchanged:
                for upstream in change.spec.upstream_jobs:
                    downstream.setdefault(composed(upstream), []).append(name)
        while removed:
            upstream = removed.pop()
            for name in downstream.get(upstream, ()):
                if name in self.accepted:
                    message = f"the job depends on {upstream}, which is not imported"
                    self._refuse(name, message, Invalid.status)
                    removed.append(name)

    def _refuse(self, name: str, message: str, status: int) -> None:
        self.refused[self.accepted.pop(name).name] = Refusal(message, status)


def describe(errors: Sequence[PlanError]) -> str:
    """Return the errors of one job, worded as when it is saved alone."""
    return "; ".join(
        f"{it.field}: {it.message}" if it.field and it.status == Invalid.status else it.message
        for it in errors
    )


def nothing_imported(cause: str) -> str:
    return f"nothing was imported ({cause}); repeat the import"
