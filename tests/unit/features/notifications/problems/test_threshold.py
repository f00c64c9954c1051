"""`notify.after_failures` counts the failures of the same work, on all channels alike."""

from datetime import timedelta

import pytest

from croncord.domain.model import ForEach, Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.service.problems.listing import ProblemList

THIRD = Notify(after_failures=3)
ACME = {"CUSTOMER": "acme"}


async def alerts(cluster):
    """Return how many channels have heard of the job, after checking that the list agrees."""
    await cluster.report()
    count = sum(bool(cluster.received[it]) for it in ("chat", "ops", "pager"))
    for job in cluster.state.jobs.values():
        for problem in ProblemList().of_job(cluster.state, job, cluster.now):
            assert problem.is_silent == (count == 0)
    return count


async def fails_between_successes(cluster, job):
    cluster.fails(job)
    cluster.succeeds(job, environment=ACME)
    return await alerts(cluster)


async def test_successes_of_other_work_do_not_reset_the_count(cluster):
    job = cluster.job("export", notify=THIRD)
    assert [await fails_between_successes(cluster, job) for _ in range(3)] == [0, 0, 3]
    said = "export failed (exit code 1), with no success in 3 runs of the same work"
    assert cluster.heard("chat") == cluster.heard("pager") == [said]
    cluster.succeeds(job)
    await cluster.passes(180, step=60)
    assert cluster.events("chat") == cluster.events("pager") == ["failure", "recovery"]


async def test_missed_runs_count_but_are_not_called_failures(cluster):
    job = cluster.job(notify=Notify(after_failures=3, on=("failure",)))
    for _ in range(4):
        cluster.ends(job, "missed", Reason.LATE)
    assert await alerts(cluster) == 0
    cluster.fails(job)
    assert await alerts(cluster) == 3
    assert cluster.heard("chat")[0].endswith("with no success in 5 runs of the same work")
    assert cluster.received["ops"][0].failures == 1


async def test_lost_runs_count(cluster):
    job = cluster.job(notify=THIRD)
    assert [await fails_between_successes(cluster, job) for _ in range(2)] == [0, 0]
    cluster.ends(job, "lost", Reason.NODE_DOWN)
    assert await alerts(cluster) == 3


def triggers(cluster, failing):
    """Run the only job once. The runs for these nodes or items fail."""
    cluster.now += timedelta(minutes=1)
    cluster.decide()
    while cluster.open_runs():
        cluster.decide()
        cluster.claim_all()
        run = next(it for it in cluster.open_runs() if it.state is RunState.RUNNING)
        has_failed = (run.item or run.target) in failing
        cluster.finish(run, RunState.FAILED if has_failed else RunState.SUCCEEDED)


SPREAD = {
    "nodes": {"target": Target(every_node=True)},
    "items": {"for_each": ForEach(items=("n1", "n2", "n3"))},
}


@pytest.mark.parametrize("spread", SPREAD)
@pytest.mark.parametrize(
    "failing", [("n2", "n2", "n2"), ("n1 n2 n3",) * 3, ("n1", "n2", "n3")], ids=" ".join
)
async def test_one_trigger_counts_once(cluster, spread, failing):
    cluster.add_job("job", "* * * * *", notify=THIRD, **SPREAD[spread])
    heard = []
    for names in failing:
        triggers(cluster, names.split())
        heard.append(await alerts(cluster))
    assert heard == [0, 0, 3]


async def test_an_item_alerts_although_the_group_succeeds_for_other_inputs(cluster):
    job = cluster.add_job("job", "* * * * *", notify=THIRD, **SPREAD["items"])
    heard = []
    for failing in (["n2"], ["n2"], ["n1", "n2"]):
        triggers(cluster, failing)
        cluster.succeeds(job, environment=ACME)
        heard.append(await alerts(cluster))
    assert heard == [0, 0, 3]
