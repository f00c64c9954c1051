"""The variables of a delayed run whose job gets another Unix user."""

from croncord.state.runs.delayed import BeginLaterRuns
from tests.recording.scene import Scene, at, scene

HOOK = {"BASH_ENV": "/srv/hook"}


@scene
def a_delayed_run_with_variables_is_skipped_when_the_user_changes() -> Scene:
    """The version for which it was requested defines the variable."""
    cluster = Scene()
    job = cluster.job("a", user="nobody", environment=HOOK)
    run = cluster.run(job, environment=HOOK, run_at=at(30))
    cluster.job("a", user="root")
    cluster.wait(30)
    cluster.do(BeginLaterRuns, run_ids=(run.id,))
    return cluster
