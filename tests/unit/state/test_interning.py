"""Equal parts of many definitions take room once."""

from croncord.domain.model import JobSpec, Limits, Origin, Retries
from croncord.state.commands import decode_command, encode_command
from croncord.state.jobs import PutJob
from tests.support.builders import Cluster
from tests.support.state.snapshots import through_snapshot


def put(cluster, number, **fields):
    spec = JobSpec(name=f"job-{number}", script="true\n", **fields)
    command = PutJob(at=cluster.now, job_id=f"id-{number}", spec=spec, next_due=None)
    cluster.do(decode_command(encode_command(command)))
    return cluster.state.jobs[f"id-{number}"]


def test_what_is_as_usual_is_the_same_object_in_all_jobs_and_what_is_not_is_kept():
    cluster = Cluster()
    one, other = put(cluster, 1), put(cluster, 2, retries=Retries(count=3), timezone="Asia/Tokyo")
    assert one.spec.limits is other.spec.limits
    assert (other.spec.retries.count, other.spec.timezone) == (3, "Asia/Tokyo")
    assert one.spec == JobSpec(name="job-1", script="true\n")


def test_imported_jobs_share_their_common_strings():
    cluster = Cluster()
    origin = Origin(imported={"user": "0123abcd"})
    for number in (1, 2):
        put(cluster, number, origin=origin, environment={"SHELL": "/bin/sh", "PATH": "/bin"})
    for state in (cluster.state, through_snapshot(cluster.state)):
        one, other = (job.spec for job in state.jobs.values())
        assert one.origin.imported["user"] is other.origin.imported["user"]
        assert one.environment["PATH"] is other.environment["PATH"]
        assert list(one.environment) == ["SHELL", "PATH"]


def test_a_restored_job_and_its_newest_version_are_one_and_nothing_else_changes():
    cluster = Cluster()
    put(cluster, 1)
    put(cluster, 1, limits=Limits(processes=9))
    restored = through_snapshot(cluster.state)
    assert restored.digest() == cluster.state.digest()
    assert restored.versions["id-1"] == cluster.state.versions["id-1"]
    old, new = restored.versions["id-1"]
    assert new is restored.jobs["id-1"]
    assert old.spec.retention is new.spec.retention
    assert old.spec.limits.processes is None
