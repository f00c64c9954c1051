"""Stories in which a fresh seed has found a fault. They are written out, because seeds shift."""

import pytest

from tests.simulation.promises.actions import save_channel, step
from tests.simulation.promises.facts import DAY, HOUR, MINUTE, NEWEST_LEVEL
from tests.simulation.promises.jobs import FREQUENT, LATER, NIGHTLY
from tests.simulation.promises.scenario import explain, play
from tests.simulation.promises.story import Story

pytestmark = pytest.mark.simulation

NIGHT = 3 * HOUR


def autonomous_job(name, **fields):
    body = {"name": name, "script": f"work of {name}\n", "tags": [name[0]], "autonomous": True}
    return step("POST /jobs", after=3, body=body | fields)


def trace_of(seed, *steps):
    """Check the promises for a cluster with the worker w1 and a pager."""
    setup = (
        step("join", after=3, host="w1"),
        save_channel("pager-1", "pager-1")._replace(at=3),
        step("PUT /notifications/settings", after=3, body={"channels": ["pager-1"]}),
    )
    story = Story(seed, ("n1",), NEWEST_LEVEL, (*setup, *steps))
    result = play(story)
    assert result.violation is None, explain(story, result)
    return "\n".join(result.trace)


def test_times_that_an_early_success_has_passed_over_are_not_listed():
    trace = trace_of(
        400501,
        autonomous_job(
            "b-rotate", schedule=[FREQUENT], target={"nodes": ["w1"]}, misfire={"policy": "skip"}
        ),
        step("set_clock", after=NIGHT + 0.5, lasts=40, host="w1", offset=45),
    )
    assert "missed late" in trace
    assert "pager-1: job/b-rotate is open" in trace


@pytest.mark.parametrize("seed", range(5))
def test_failures_that_a_host_reports_after_later_successes_are_not_listed(seed):
    """The order of the host's results depends on the seed."""
    trace = trace_of(
        seed,
        autonomous_job(
            "a-backup",
            schedule=[NIGHTLY, LATER],
            target={"nodes": ["w1"]},
            overlap="allow",
            misfire={"window_seconds": 2 * DAY},
        ),
        step("set_exit_code", after=5 * DAY, code=2, job="a-backup", case=""),
        step("cut", after=5 * DAY + 9 * HOUR, lasts=DAY + 20 * HOUR, host="w1"),
        step("DELETE /nodes/{name}?force=true", after=6 * DAY + NIGHT + 4 * MINUTE, name="w1"),
        step("set_exit_code", after=6 * DAY + 20 * HOUR, code=0, job="a-backup", case=""),
        step("join", after=7 * DAY + 5 * HOUR + 0.2, host="w1"),
    )
    assert "pager-1: job/a-backup has ended" in trace


def test_an_acknowledgment_gives_up_the_run_of_a_node_that_has_not_returned():
    trace = trace_of(
        700105,
        autonomous_job("b-patch", schedule=["0 3 * * mon,thu"], target={"every_node": True}),
        step("set_exit_code", after=4 * HOUR, code=1, job="b-patch", case="w1"),
        step("back_up", after=DAY),
        step("restore", after=2 * DAY, on_same_hosts=False, catch_up=True),
        step("POST /failures:acknowledge", after=3 * DAY + 4 * HOUR, body={"all": True}),
        step("join", after=5 * DAY, host="w1"),
    )
    assert "failure/b-patch*" in trace


def test_a_pause_holds_the_time_that_a_host_has_missed_while_it_joined_again():
    trace = trace_of(
        3465192050,
        autonomous_job("b-patch", schedule=[NIGHTLY], target={"every_node": True}),
        step("join", after=DAY + NIGHT - 1.6, host="w1"),
        step("POST /cluster/pause", after=DAY + NIGHT + 2.3),
        step("POST /cluster/resume", after=DAY + NIGHT + 30 * MINUTE),
    )
    assert "b-patch 03 03:00 w1 succeeded" in trace.partition("/cluster/resume")[2]


def test_deleting_a_job_ends_its_alert():
    job = {"name": "a-tidy", "script": "work of a-tidy\n", "tags": ["a"], "schedule": [NIGHTLY]}
    trace = trace_of(
        3255315109,
        save_channel("hook-1", "hook-1", after=3),
        step("PUT /notifications/settings", after=3, body={"channels": ["hook-1", "pager-1"]}),
        step("POST /jobs", after=3, body=job),
        step("set_exit_code", after=HOUR, code=1, job="a-tidy", case=""),
        step("POST /jobs:delete", after=NIGHT + HOUR, body={"jobs": ["a-tidy"]}),
    )
    assert "hook-1: job/a-tidy has ended" in trace
    assert "pager-1: job/a-tidy has ended" in trace
