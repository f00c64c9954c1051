"""Fault scenarios, written command by command in tests/simulation/cluster/data/what_happens_*.txt."""

from itertools import product
from pathlib import Path

import pytest

from croncord.scheduler import placement
from tests.simulation.cluster.bugs import planted
from tests.simulation.cluster.jobs import OVERLAPS
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.transcript_runner import TranscriptRunner
from tests.support.datadriven import Command, play, read

DATA = Path(__file__).parent / "data"
TRANSCRIPTS = sorted(DATA.glob("what_happens_*.txt"))


def check(path, *, seed=1, rewrite=False):
    async def played() -> None:
        harness = TranscriptRunner(seed)
        await play(path, harness.handle, rewrite=rewrite)
        harness.world.is_over = True

    simulate(played())


@pytest.mark.heavy
@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_the_transcript_is_what_happens(path, request):
    check(path, rewrite=request.config.getoption("--rewrite"))


def test_every_combination_of_misfire_overlap_and_delivery_has_a_transcript():
    parts = read(DATA / "what_happens_when_three_minutes_are_missed.txt")
    tables = {part.text: part.expected for part in parts if isinstance(part, Command)}
    combinations = list(product(("skip", "run_once", "run_all"), OVERLAPS, ("most", "least")))
    for name in ("outcomes", "starts"):
        _head, *rows = tables[name].splitlines()
        assert [tuple(row.split()[:3]) for row in rows] == combinations
        assert "NO RECORD" not in tables[name]


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize(("seed", "choose"), [(2, max), (4, min)])
def test_transcripts_do_not_depend_on_node_choice_or_order_within_a_second(
    seed, choose, monkeypatch
):
    """The seed decides who wins elections and how long each message takes."""
    monkeypatch.setattr(placement, "choose_node", lambda names, *_: choose(names))
    for path in TRANSCRIPTS:
        check(path, seed=seed)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "scenario"),
    [
        ("overlap_is_not_looked_at", "three_minutes_are_missed"),
        ("lost_is_launched_again", "a_node_is_silent_and_comes_back"),
        ("lost_stays_lost", "a_node_is_silent_and_comes_back"),
        ("next_from_now_after_failover", "three_minutes_are_missed"),
        ("start_before_the_instant", "three_minutes_are_missed"),
        ("catch_up_outside_the_window", "the_whole_cluster_is_down_for_three_hours"),
        ("skipped_ticks_leave_no_row", "a_job_is_paused"),
    ],
)
def test_a_planted_bug_changes_a_transcript(bug, scenario):
    with planted(bug), pytest.raises(AssertionError, match="expected:"):
        check(DATA / f"what_happens_when_{scenario}.txt")
