"""A lost run that succeeds after all has not started its steps, and the channels must hear that."""

import pytest

from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.runs.claims import Claim
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests.support.state.alert_cluster import after

SKIPPED = (
    "a workflow step of upload was skipped because the result of its upstream run came too late"
)


async def lose_dump(cluster, **fields):
    dump = cluster.job("dump")
    upload = cluster.job("upload", after=after("dump"), **fields)
    run = cluster.start(dump)
    loss = Conclusion(run_id=run.id, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    cluster.do(ConcludeRuns(at=cluster.now, term=cluster.term, conclusions=(loss,)))
    await cluster.passes(20)
    return run, upload


@pytest.mark.parametrize("is_still_running", [False, True])
async def test_the_skipped_step_alerts_until_it_succeeds(cluster, is_still_running):
    run, upload = await lose_dump(cluster)
    if is_still_running:
        claims = (Claim(run_id=run.id, attempt=1),)
        cluster.do(ReconnectRuns(at=cluster.now, node=run.node, claims=claims))
    cluster.finish(run, RunState.SUCCEEDED)
    await cluster.report()
    for channel in ("chat", "ops", "pager"):
        assert cluster.heard(channel).count(SKIPPED) == 1
    assert "croncord problem rerun upload" in cluster.last_text("chat")

    cluster.succeeds(upload)
    await cluster.passes(20)
    for channel in ("ops", "pager"):
        assert cluster.heard(channel)[-1] == "upload recovered"
    assert "upload recovered" in cluster.last_text("chat")


async def test_a_step_that_wants_no_missed_event_sends_none(cluster):
    run, upload = await lose_dump(cluster, notify=Notify(on=("failure",)))
    cluster.finish(run, RunState.SUCCEEDED)
    await cluster.passes(20)
    assert cluster.state.failures.of_job(upload.id)
    for channel in ("chat", "ops", "pager"):
        assert cluster.heard(channel)[1:] == ["dump recovered"]
