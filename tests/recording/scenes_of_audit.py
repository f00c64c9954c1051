"""Audit entries: events, the inputs of runs, and the node of an admin token."""

from croncord.domain.model import JobSpec, Parameter
from croncord.state.audit import RecordEvent
from croncord.state.runs.trials import TryJob
from tests.recording.scene import Scene, scene


@scene
def events_and_inputs_are_audited() -> Scene:
    """An event changes nothing; the text of the entries is part of the hash chain."""
    cluster = Scene()
    job = cluster.job("a", parameters=(Parameter(name="DAY"), Parameter(name="NOTE")))
    cluster.do(RecordEvent, action="run.download", subject="run:r", job_id=job.id, detail="log")
    values = {"DAY": 'a "b"', "NOTE": "\n" * 300, "OTHER": "hidden"}
    cluster.run(job, environment=values, by="token:admin", admin_token_of="n1")
    spec = JobSpec(name="t", script="true\n", user="deploy")
    cluster.do(TryJob, job_id="trial", run_id="r", spec=spec)
    return cluster
