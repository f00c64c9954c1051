"""What a script finds in its environment."""

from croncord.node.agent.inputs import Inputs, attempt_environment
from tests.support.builders import Cluster


def test_inputs_override_the_variables_of_the_job():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", environment={"CRONCORD_OUTPUT_rows": "7", "A": "b"})
    cluster.trigger(job)
    (run,) = cluster.state.open_runs.values()
    found = attempt_environment(run, job, "n1", Inputs({"CRONCORD_OUTPUT_rows": "1200"}))
    assert found["CRONCORD_OUTPUT_rows"] == "1200"
    assert (found["A"], found["CRONCORD_RUN_ID"], found["CRONCORD_NODE"]) == ("b", run.id, "n1")
    assert attempt_environment(run, job, "n1", Inputs())["CRONCORD_OUTPUT_rows"] == "7"
