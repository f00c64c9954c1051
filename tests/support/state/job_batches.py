"""Builds `ApplyJobs` commands without the service's checks."""

import msgspec

from croncord.domain.model import JobSpec
from croncord.service.plans.new_times import new_times
from croncord.state.jobs import PutJob
from croncord.state.plans.batch import ApplyJobs, JobBatch


def spec(name, schedule="* * * * *", script="true\n", **fields):
    return JobSpec(name=name, script=script, schedule=(schedule,), **fields)


def apply_jobs(state, at, steps):
    times = tuple(new_times(state, it, at) for it in steps if isinstance(it, PutJob))
    batch = JobBatch(data=msgspec.msgpack.encode(steps), times=times)
    return ApplyJobs(at=at, by="user:ada", batch=batch)
