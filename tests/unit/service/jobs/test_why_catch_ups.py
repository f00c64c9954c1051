"""`job why` for a job with `misfire.if_host_was_up`."""

from croncord.domain.model import Misfire, Target
from tests.support.builders import at
from tests.support.state.why_cluster import WhyCluster, text_of


def after_outage():
    cluster = WhyCluster()
    misfire = Misfire(if_host_was_up=True)
    cluster.add_job(schedule="1 12 * * *", target=Target(nodes=("n2",)), misfire=misfire)
    cluster.silent = {"n2": 100}
    for second in (60, 7200):
        cluster.now = at(second)
        cluster.decide()
    cluster.silent = {}
    return cluster


async def test_a_missed_time_is_shown_with_its_catch_up():
    cluster = after_outage()
    cluster.decide()
    cluster.finish(*cluster.claim_all())
    answer = await cluster.why(at(60))
    assert answer.summary == "The time was missed at first. The run succeeded with exit code 0."
    assert "one later run stands for all missed times" in text_of(answer)


async def test_a_host_that_was_off_is_the_reason_for_no_catch_up():
    cluster = after_outage()
    cluster.off_periods["n2"] = ((0, int(at(7140).timestamp())),)
    cluster.decide()
    answer = await cluster.why(at(60))
    assert {run.reason for run in answer.runs} == {"node_down", "host_off"}
    assert "not caught up (n2 booted at 2026-11-24 13:59:00 UTC" in answer.summary
