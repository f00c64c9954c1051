"""Inputs: encrypted and rejected outputs, and renamed parameters."""

from croncord.domain.model import Parameter
from croncord.domain.runs.record import Messages
from croncord.state.runs.delayed import BeginLaterRuns
from tests.recording.scene import MINUTE, Scene, scene


@scene
def a_parameter_is_renamed_while_runs_are_delayed() -> Scene:
    """Only the run that has a value for it fails; a plain variable is no parameter."""
    cluster = Scene()
    job = cluster.job("a", parameters=(Parameter(name="OLD"),))
    values = ({"OLD": "1"}, {"OLD": ""}, {"PLAIN": "1"})
    runs = [
        cluster.run(
            job, str(number), by="token:admin", run_at=cluster.now + MINUTE, environment=environment
        )
        for number, environment in enumerate(values)
    ]
    cluster.job("a", parameters=(Parameter(name="NEW"),))
    cluster.wait(60)
    cluster.do(BeginLaterRuns, run_ids=tuple(run.id for run in runs))
    return cluster


@scene
def a_result_has_encrypted_and_rejected_outputs() -> Scene:
    """The run record keeps both."""
    cluster = Scene()
    messages = Messages(
        outputs={"file": "/srv/***"},
        sealed_outputs={"file": b"encrypted"},
        rejected_outputs={"rows": "the value is longer than 1024 characters"},
    )
    cluster.finish(cluster.start(cluster.run(cluster.job("a"))), messages=messages)
    return cluster
