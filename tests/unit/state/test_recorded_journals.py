"""Recorded journals give the states that their releases had: in this source, or in the converter."""

import os
import subprocess
import sys

import msgspec
import pytest

from croncord.domain.runs.record import Run
from croncord.state.envelope import REQUEST_ID_BYTES, wrap
from croncord.state.image import decode_image
from croncord.upgrades.old_log import ARCHIVE, OldLog
from tests import ROOT
from tests.plugins.selection import sweep
from tests.recording.journals_of_release import scenes
from tests.recording.replay import (
    differences,
    first_difference,
    read_journals,
    results,
    tables,
    write_journals,
)
from tests.support.state.recorded_journals import (
    CONVERTED,
    RELEASES,
    SUPPORTED,
    first_supported,
    recorded,
    supported,
)

pytestmark = pytest.mark.heavy

SCRIPTS = ROOT / "tests" / "recording"
REPLAY = SCRIPTS / "replay.py"
ADVICE = """
{name} computes this in running clusters, and nodes whose states differ stop. If the change is meant,
keep that release's rule behind one branch: `if not state.has(Rule.X): return _at_level_7(...)`. See
docs/internals/recipes.md, "Changing the replicated state".
"""
ARCHIVED = "255342a"
"""The release whose state machine is in the converter's archive."""


def in_archive(script, *words):
    """Run a script with the converter's code in place of this source, and return its output."""
    environment = os.environ | {"PYTHONPATH": str(ARCHIVE)}
    command = [sys.executable, script, *words]
    done = subprocess.run(command, env=environment, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()[-4000:]
    return done.stdout


def different_results(path, printed):
    """Return where this source differs from the output of `replay.py --results`."""
    then = msgspec.msgpack.decode(printed)
    now = msgspec.msgpack.decode(results(read_journals(path).items()))
    assert then
    assert [*now] == [*then]
    different = (step for step in then if then[step] != now[step])
    return [next(differences(then[step], now[step], step)) for step in different]


@pytest.mark.parametrize(
    ("release", "name"), [(release, name) for release in SUPPORTED for name in supported(release)]
)
def test_a_journal_gives_the_states_and_records_that_its_release_had(release, name):
    found = first_difference(supported(release)[name])
    assert not found, f"\nIn {name!r}, {found}\n{ADVICE.format(name=release)}"


@pytest.mark.parametrize("name", SUPPORTED)
def test_stored_text_outcomes_and_digests_equal_those_of_a_release(name, tmp_path):
    path = tmp_path / "journals.xz"
    write_journals(path, supported(name).items())
    found = different_results(path, RELEASES[name].python(REPLAY, "--results", path))
    assert found[:5] == [], ADVICE.format(name=name)


@pytest.mark.parametrize("name", SUPPORTED)
def test_a_release_reads_and_computes_what_this_one_writes_at_its_level(name, tmp_path):
    write_journals(tmp_path / "scenes.xz", scenes(RELEASES[name].level))
    done = RELEASES[name].run_python(REPLAY, tmp_path / "scenes.xz")
    assert done.returncode == 0, f"\n{done.stderr.decode()[-2000:]}\n{ADVICE.format(name=name)}"


@pytest.mark.parametrize(
    "name",
    sweep(
        [
            "the_upgrade_finds_the_alerts_that_got_no_end",
            "story 1",
            "the_upgrade_records_which_alerts_were_received",
        ],
        2,
    ),
)
def test_converting_a_log_that_raises_its_level_gives_the_recorded_state(name):
    steps = recorded(ARCHIVED)[name]
    last = first_supported(steps)
    start = max((at for at in range(last) if not steps[at].command), default=-1)
    old = steps[start + 1 : last + 1]
    entries = [
        (index, wrap(index.to_bytes(REQUEST_ID_BYTES), it.command))
        for index, it in enumerate(old, 1)
    ]

    converted = OldLog(steps[start].state if start >= 0 else b"", entries).convert(raise_at=None)

    # The recording has kept no audit log.
    then, now = (
        tables(decode_image([image])[0]) | {"audit_head": None}
        for image in (steps[last].state, converted.image)
    )
    assert [*differences(then, now, "state")] == []
    rows = [row for it in old for row in msgspec.msgpack.decode(it.rows, type=tuple[Run, ...])]
    assert [*converted.rows] == rows


@pytest.mark.parametrize(
    "journals",
    sweep([f"{name}/{kind}.xz" for kind in ("scenes", "stories") for name in CONVERTED], 1),
)
def test_the_archive_gives_the_states_and_records_that_an_old_release_had(journals):
    release, file = journals.split("/")
    in_archive(REPLAY, RELEASES[release].data / file)


@pytest.mark.full
@pytest.mark.parametrize("name", CONVERTED)
def test_a_converted_state_continues_as_in_the_archive(name, tmp_path):
    """It has values that only old rules wrote, which the scenes of today do not reach."""
    path = tmp_path / "converted.xz"
    in_archive(SCRIPTS / "converted_scenes.py", RELEASES[name].data / "scenes.xz", path)
    assert different_results(path, in_archive(REPLAY, "--results", path))[:5] == []
