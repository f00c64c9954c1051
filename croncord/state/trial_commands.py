# Replicated state: CONTRIBUTING.md says how to change it.
"""The command for test runs of unsaved job definitions."""

from typing import Annotated, ClassVar

from croncord.domain.feature_level import since
from croncord.domain.model import JobRights, JobSpec
from croncord.state.command import Command


class TryJob(Command, frozen=True, kw_only=True, tag="TryJob"):
    """Request a test run. `job_id` is a new ID that no saved job ever has."""

    needs_level: ClassVar[int] = 2

    job_id: str
    run_id: str
    spec: JobSpec
    rights: Annotated[JobRights, since(4)] = JobRights()
