"""Every problem that should be sent is sent, and so is its end."""

from collections import Counter

import pytest

from croncord.features.notifications.problems import findings, missing_events, news, timing
from croncord.state.notifications import incidents
from tests.simulation.failures.problem_scenario import run_seed

pytestmark = [pytest.mark.simulation, pytest.mark.full]

SITUATIONS = (
    *("new", "unstable", "changed", "open", "ended"),
    *("toggle_mute", "toggle_channel", "delete", "leader changes with a report in flight"),
    *("missed alerts", "delete_and_undo", "restore"),
)


@pytest.mark.parametrize("seeds", [15, pytest.param(300, marks=pytest.mark.slow)])
async def test_every_problem_and_its_end_are_sent(seeds):
    counts = Counter()
    for seed in range(seeds):
        result = await run_seed(seed)
        assert not result.violations, (
            f"see python -m tests.simulation.failures.problem_scenario {seed} 1"
        )
        counts += result.counts
    assert [name for name in SITUATIONS if not counts[name]] == []


@pytest.mark.parametrize("seed", [96, 188, 295])
async def test_a_dropped_end_is_sent_after_a_relapse_that_was_muted(seed):
    assert not (await run_seed(seed)).violations


@pytest.mark.parametrize(
    ("owner", "name", "bug", "violation"),
    [
        pytest.param(findings, "_group", lambda *_: "all", "no start", id="one cause hides all"),
        pytest.param(timing._Group, "needs_update", lambda *_: False, "no alert", id="no updates"),
        pytest.param(timing, "_needs_reminder", lambda *_: False, "no reminder", id="no reminders"),
        pytest.param(news, "while_quiet", lambda _: None, "no end", id="a mute hides the end"),
        pytest.param(news, "after_loss", lambda row, _: row, "no ", id="a dropped message is lost"),
        pytest.param(
            missing_events, "missing_ends", lambda *_, **__: (), "no resolve", id="an open incident"
        ),
        pytest.param(missing_events, "_alert_for", lambda *_: None, "no page", id="a missed alert"),
        pytest.param(incidents, "_note_alerted", lambda *_: None, "repeated", id="endless alerts"),
        pytest.param(findings, "is_muted", lambda *_: False, "unwanted", id="a mute is ignored"),
    ],
)
async def test_a_planted_bug_is_found(monkeypatch, owner, name, bug, violation):
    monkeypatch.setattr(owner, name, bug)
    for seed in range(15):
        if any(it.startswith(violation) for it in (await run_seed(seed)).violations):
            return
    pytest.fail("no seed found the bug")
