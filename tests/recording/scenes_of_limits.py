"""Limits for each caller, and the last use of API tokens."""

from croncord.domain.auth.credentials import JobAddress, Token
from croncord.state.auth.tokens import PutToken, RecordTokenUse
from croncord.state.runs.manual import TriggerRun
from croncord.state.webhooks import PutJobAddress, RecordThrottling
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def token_use_is_recorded() -> Scene:
    """The day is stored, and a revoked token is ignored."""
    cluster = listened("chat")
    token = Token(
        id="t1", name="ci", role="viewer", sha256="0" * 64, created_at=cluster.now, created_by=""
    )
    cluster.do(PutToken, token=token)
    for token_id in ("t1", "revoked"):
        cluster.do(RecordTokenUse, token_id=token_id, day=cluster.now.date().isoformat())
    return cluster


@scene
def rate_limiting_is_reported_once_an_hour() -> Scene:
    """Webhooks and ping URLs are reported separately, and a revoked URL is ignored."""
    cluster = listened("chat")
    job = cluster.job("deploy")
    for purpose in ("start", "report"):
        made = JobAddress(
            id=purpose,
            name=purpose,
            sha256="0" * 64,
            created_at=cluster.now,
            created_by="user:ada",
            purpose=purpose,
        )
        cluster.do(PutJobAddress, job_id=job.id, made=made)
    for seconds in (0, 60, 3600):
        cluster.wait(seconds)
        for address_id in ("start", "report", "revoked"):
            cluster.do(RecordThrottling, job_id=job.id, address_id=address_id, limit=600)
    return cluster


@scene
def pending_approvals_are_limited_for_each_requester() -> Scene:
    """The 101st request of one requester is refused, and another requester's is accepted."""
    cluster = listened("chat")
    job = cluster.job("deploy", approver="admin")
    for number, by in enumerate([*["token:ci"] * 101, "user:ada"]):
        cluster.do(TriggerRun, job_id=job.id, run_id=f"request-{number}", by=by)
    return cluster
