import pytest

from croncord.domain.reasons import REASONS
from croncord.domain.runs.explanation import (
    _DUE,
    _ENDINGS,
    actor,
    explain_run,
    span,
)
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from tests.support.builders import Cluster, at


def test_every_reason_trigger_and_state_has_its_words():
    assert set(REASONS) == set(Reason)
    assert set(_DUE) == set(Trigger)
    assert set(_ENDINGS) == set(RunState)


def test_a_run_can_be_explained_without_the_definition_that_it_pinned():
    cluster = Cluster()
    job = cluster.add_job(timezone="Europe/Berlin", timeout_seconds=90)
    cluster.run_until(at(60))
    (run,) = cluster.claim_all()
    cluster.finish(run, RunState.TIMED_OUT, reason=Reason.TIMEOUT)
    row = cluster.rows[-1]
    assert explain_run(row, None)[-1].text == "The run timed out: it exceeded its timeout."
    told = explain_run(row, job.spec)
    assert told[-1].text.endswith("it exceeded its timeout of 90 s.")
    assert told[0].text.endswith("(2026-11-24 13:01:00 in Europe/Berlin).")


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0.0625, "0.062 s"), (45, "45 s"), (119, "119 s"), (150, "2.5 min"), (7200, "2 h")],
)
def test_lengths_of_time_are_rounded_to_what_matters(seconds, text):
    assert span(seconds) == text


@pytest.mark.parametrize(
    ("by", "text"), [("", "the cluster"), ("node:n1", "the leader n1"), ("user:ada", "user:ada")]
)
def test_the_deciding_node_is_named(by, text):
    assert actor(by) == text
