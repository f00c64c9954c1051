"""The command that Raft tests propose."""

from datetime import UTC, datetime

from croncord.domain.model import JobSpec
from croncord.state.jobs import PutJob


def put(job_id):
    return PutJob(
        at=datetime(2026, 1, 1, tzinfo=UTC),
        job_id=job_id,
        spec=JobSpec(name=job_id, script="true"),
        next_due=None,
    )
