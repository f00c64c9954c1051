"""External runs: run IDs, logs, alerts and timeouts."""

import msgspec

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.model import Dependency, Job, Notify
from croncord.domain.runs.record import LogInfo
from croncord.state.heartbeats import AttachPingLog, CheckExternalRuns, PingUrlCheck, RecordPing
from croncord.state.webhooks import PutJobAddress, WithdrawJobAddress
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


def _ping_url(cluster: Scene, job: Job) -> dict[str, str]:
    """Create a ping URL, and return the fields that a ping to it has."""
    made = JobAddress(
        id="host",
        name="host",
        sha256="0" * 64,
        created_at=cluster.now,
        created_by="user:ada",
        purpose="report",
    )
    cluster.do(PutJobAddress, job_id=job.id, made=made)
    return {"job_id": job.id, "address_id": "host", "by": "address:host"}


@scene
def external_runs_overlap_and_get_logs() -> Scene:
    """Repeated pings count once, messages go to their run, and a log is attached once."""
    cluster = listened("chat")
    url = _ping_url(cluster, cluster.job("dump"))
    for event, rid in (
        *(("log", ""), ("start", "a"), ("start", "b"), ("start", "a"), ("log", "b")),
        *(("success", "a"), ("success", "a"), ("failure", "a"), ("failure", "b")),
    ):
        cluster.do(RecordPing, **url, event=event, rid=rid, text=f"{event} {rid}")
        cluster.wait(7)
    run = cluster.do(RecordPing, **url, event="failure", exit_code=3221225477).value
    log = LogInfo(bytes=3, lines=1, sha256="1" * 64, complete=True)
    for _ in range(2):
        cluster.do(AttachPingLog, run=msgspec.structs.replace(run, log=log, replicas=("n1",)))
    cluster.do(RecordPing, **url | {"address_id": "gone"}, event="success")
    return cluster


@scene
def external_runs_time_out() -> Scene:
    """Each alert is sent once, late results get their own records, and a revoked URL is forgotten."""
    cluster = listened("chat")
    notify = Notify(too_long_seconds=10)
    job = cluster.job("dump", notify=notify, must_end_by="20s", timeout_seconds=60)
    cluster.job("load", after=(Dependency(job="dump"),))
    url = _ping_url(cluster, job)
    for rid in "ab":
        cluster.do(RecordPing, **url, event="start", rid=rid)
    cluster.wait(20)
    deadlines = {run.id: cluster.now for run in cluster.state.external_runs["host"].active}
    checks = (PingUrlCheck(address_id="host", deadlines=deadlines),)
    for _ in range(4):
        cluster.do(CheckExternalRuns, checks=checks)
        cluster.wait(20)
    for event, rid in (("failure", "a"), ("success", "b"), ("start", "c")):
        cluster.do(RecordPing, **url, event=event, rid=rid)
    cluster.do(WithdrawJobAddress, job_id=job.id, address_id="host")
    cluster.do(CheckExternalRuns, checks=checks)
    return cluster


@scene
def a_result_without_a_start_gets_its_own_record() -> Scene:
    """Only a ping without a run ID, while no run is active, uses the start in the ping URL."""
    cluster = Scene()
    job = cluster.job("dump")
    url = _ping_url(cluster, job)
    begun_at = cluster.now
    address = msgspec.structs.replace(*cluster.state.addresses[job.id], begun_at=begun_at)
    cluster.begin_with(addresses={job.id: (address,)})
    cluster.wait(10)
    assert cluster.do(RecordPing, **url, event="success").value.started_at == begun_at
    for _ in range(2):
        cluster.wait(86400)
        assert cluster.do(RecordPing, **url, event="success", rid="a").rows
    cluster.do(RecordPing, **url, event="start", rid="b")
    assert cluster.do(RecordPing, **url, event="failure").value.started_at is None
    return cluster
