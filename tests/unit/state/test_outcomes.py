"""Stored outcomes, which are decoded with the result type that their command declares."""

import pytest

from croncord.domain.feature_level import LEVEL
from croncord.state.commands import COMMAND_TYPES
from croncord.state.outcomes import decode_outcome, encode_outcome
from croncord.state.state import Outcome
from tests.recording.journals_of_release import scenes
from tests.recording.replay import replayed
from tests.support.state.recorded_journals import SUPPORTED, supported

pytestmark = pytest.mark.heavy


def outcomes(journals):
    for _, steps in journals:
        for _, _, command, outcome, _ in replayed(steps):
            yield type(command), outcome


@pytest.mark.full
def test_every_outcome_of_the_scenes_survives_a_round_trip():
    old = [journal for name in SUPPORTED for journal in supported(name).items()]
    accepted = set()
    for kind, outcome in outcomes([*old, *scenes(LEVEL)]):
        decoded = decode_outcome(encode_outcome(outcome), kind)
        assert decoded == Outcome(
            outcome.value, outcome.refusal, is_unchanged=outcome.is_unchanged
        ), kind
        if outcome.refusal is None:
            accepted.add(kind)
    assert accepted == set(COMMAND_TYPES)
