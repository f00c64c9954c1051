"""Changes of many jobs."""

import msgspec

from croncord.domain.model import Dependency, JobSpec
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.plans.batch import ApplyJobs, JobBatch
from croncord.state.plans.new_times import NewTimes
from croncord.state.plans.staging import DiscardParts, StagePart
from tests.recording.scene import MINUTE, Scene, scene


@scene
def staged_batch_renames_and_deletes() -> Scene:
    """A batch needs its parts, skips a processed time, and is rejected whole the second time."""
    cluster = Scene()
    dump = cluster.job("dump")
    load = cluster.job("load", after=(Dependency(job="dump"),))
    now, spec = cluster.now, JobSpec(name="export", script="true\n", schedule=("@every 1m",))
    rename = PutJob(at=now, job_id=dump.id, spec=spec, next_due=None, keeps_paused=True)
    data = msgspec.msgpack.encode([rename, DeleteJob(at=now, job_id=load.id, expect_version=1)])
    times = (NewTimes(job_id=dump.id, upcoming=(now + MINUTE, now + 2 * MINUTE)),)
    batch = JobBatch(part_ids=("p",), data=data[20:], times=times)
    cluster.do(ApplyJobs, batch=batch)
    cluster.tick(dump, "n1")
    for _ in range(2):
        cluster.do(StagePart, part_id="p", data=data[:20])
        cluster.do(ApplyJobs, at=now, batch=batch)
    cluster.do(DiscardParts, part_ids=("p",))
    return cluster
