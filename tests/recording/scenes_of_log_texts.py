"""Texts in a log that fail a run."""

from croncord.domain.model import ExitCodes, Retries
from croncord.domain.runs.lifecycle import RunState
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def a_failure_text_outranks_the_exit_code() -> Scene:
    cluster = listened("chat")
    codes = ExitCodes(nothing=(99,), no_retry=(64,))
    job = cluster.job("shop", fail_on_text=("Fatal",), exit_codes=codes, retries=Retries(count=1))
    found = {"has_failure_text": True, "error": "Fatal error"}
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED, exit_code=64, **found)
    cluster.wait(1)
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED, exit_code=99, **found)
    return cluster
