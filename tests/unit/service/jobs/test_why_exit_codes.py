"""`job why` for mapped exit codes and `@after-end`."""

import pytest
from builders import at
from why_cluster import Inquiry, launched, rules_of

from croncord.domain.model import Dependency, ExitCodes


@pytest.mark.parametrize(("kind", "reason"), [("warning", "warning"), ("nothing", "nothing_to_do")])
async def test_mapped_exit_code_names_its_list(kind, reason):
    cluster, run = launched(exit_codes=ExitCodes(**{kind: (9,)}))
    cluster.add_job("load", "@manual", after=(Dependency(job="job"),))
    cluster.finish(run, exit_code=9)
    answer = await cluster.why(at(60))
    assert answer.reason == reason
    assert f"exit_codes.{kind}" in rules_of(answer)
    status = (await cluster.why(at(60), "load")).now[-1].text
    assert status.startswith("The last run of job had nothing to do") == (kind == "nothing")


async def test_after_end_time_is_explained_before_it_comes():
    cluster = Inquiry()
    cluster.add_job(schedule="@after-end 10m")
    cluster.decide()
    cluster.finish(*cluster.claim_all())
    answer = await cluster.why(at(600))
    assert (answer.kind, answer.tick) == ("future", answer.next.at)
