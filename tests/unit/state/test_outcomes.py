"""Stored outcomes, which are decoded with the result type that their command declares."""

import pytest
from msgspec.msgpack import decode

from croncord.domain.feature_level import LEVEL
from croncord.state.commands import COMMAND_TYPES
from croncord.state.outcomes import decode_outcome, encode_outcome
from croncord.state.state import Outcome
from tests.recording.journals_of_release import scenes
from tests.recording.replay import read_journals, replayed
from tests.support.releases import releases

pytestmark = pytest.mark.heavy

PRINT_OUTCOMES = """
import pathlib, sys
from tests.recording.replay import read_journals, replayed
from croncord.state.outcomes import encode_outcome
for steps in read_journals(pathlib.Path(sys.argv[1])).values():
    for *_, outcome, _ in replayed(steps):
        print(encode_outcome(outcome).hex())
"""


def outcomes(journals):
    for _, steps in journals:
        for _, _, command, outcome, _ in replayed(steps):
            yield type(command), outcome


@pytest.mark.full
def test_every_outcome_of_the_scenes_survives_a_round_trip():
    recorded = [it for old in releases() for it in read_journals(old.data / "scenes.xz").items()]
    accepted = set()
    for kind, outcome in outcomes([*recorded, *scenes(LEVEL)]):
        decoded = decode_outcome(encode_outcome(outcome), kind)
        assert decoded == Outcome(
            outcome.value, outcome.refusal, is_unchanged=outcome.is_unchanged
        ), kind
        if outcome.refusal is None:
            accepted.add(kind)
    assert accepted == set(COMMAND_TYPES)


@pytest.mark.parametrize(
    "release", [it for it in releases() if it.level >= 4], ids=lambda release: release.name
)
def test_outcomes_are_stored_as_in_a_release(release, tmp_path):
    path = release.data / "scenes.xz"
    script = tmp_path / "print_outcomes.py"
    script.write_text(PRINT_OUTCOMES)
    printed = release.python(script, path)
    encoded = [decode(encode_outcome(it)) for _, it in outcomes(read_journals(path).items())]
    assert encoded == [decode(bytes.fromhex(it)) for it in printed.decode().split()]
