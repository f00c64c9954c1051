# Replicated state: CONTRIBUTING.md says how to change it.
"""The command that runs a definition once that is not saved."""

from typing import Annotated, ClassVar

from croncord.domain.feature_level import since
from croncord.domain.model import JobRights, JobSpec
from croncord.state.command import Command


class TryJob(Command, frozen=True, kw_only=True, tag="TryJob"):
    """Ask for a trial run. The id of its job is a new one: no job ever has it."""

    needs_level: ClassVar[int] = 2

    job_id: str
    run_id: str
    spec: JobSpec
    rights: Annotated[JobRights, since(4)] = JobRights()
