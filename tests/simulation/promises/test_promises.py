"""The four promises hold when all features meet, and the checker notices when they do not."""

import os
import sys
from collections import Counter

import pytest

from croncord.domain.runs.deferral import Skip
from croncord.domain.runs.lifecycle import Reason
from croncord.scheduler import ticks
from croncord.service.auth.rbac import Caller
from croncord.service.cluster import worker_sessions
from croncord.state.notifications import incidents
from tests.plugins.selection import sweep
from tests.simulation.promises.checker.listed import LISTED
from tests.simulation.promises.checker.notified import NOTIFIED
from tests.simulation.promises.checker.once import ONCE
from tests.simulation.promises.checker.rights import RIGHTS
from tests.simulation.promises.reverted_fixes import REVERTED
from tests.simulation.promises.scenario import explain, play, shortened
from tests.simulation.promises.story import story_of

pytestmark = pytest.mark.simulation

SEARCHED_SEEDS = 300
FAILED_ONCE = [1313574108, 300389796, 2447776488, 988427598, 804138677, 2325048914, 1774354900]


def check(seed):
    """Return the steps that were not refused."""
    story = story_of(seed)
    result = play(story)
    if result.violation:
        command = f"python -m tests.simulation.promises.scenario {seed} --trace"
        pytest.fail(f"{command}\n{explain(*shortened(story, result))}", pytrace=False)
    return result.counts


@pytest.mark.parametrize("seed", sweep([*range(30), *FAILED_ONCE], in_gate=8))
def test_the_promises_hold(seed):
    check(seed)


@pytest.mark.slow
@pytest.mark.parametrize("block", range(50))
def test_the_promises_hold_under_fresh_seeds(block, capsys):
    first = int.from_bytes(os.urandom(4))
    with capsys.disabled():  # a worker's standard output is lost
        print(f"\nfresh seeds of promises: {first} and the next 5", end="", file=sys.stderr)  # noqa: T201
    for seed in range(first, first + 6):
        check(seed)


@pytest.mark.slow
def test_the_product_accepts_each_kind_of_step():
    counts = Counter()
    for seed in range(200):
        counts.update(check(seed))
    assert [action for action, accepted in counts.items() if not accepted] == []


@pytest.mark.full
def test_a_seed_always_gives_the_same_trace():
    assert play(story_of(3)) == play(story_of(3))


def first_failure(promises):
    """Return the first story that breaks one of these promises, and its result."""
    for story in map(story_of, range(SEARCHED_SEEDS)):
        result = play(story)
        if result.violation:
            assert result.violation.promise in promises, explain(story, result)
            return story, result
    pytest.fail("no seed has found it")


@pytest.mark.slow
@pytest.mark.parametrize("revert", REVERTED, ids=lambda it: it.__name__)
def test_a_reverted_fix_is_found(revert, monkeypatch):
    revert(monkeypatch.setattr)
    first_failure((ONCE, LISTED, NOTIFIED))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "bug", "promise"),
    [
        pytest.param(Caller, "granted_tags", None, RIGHTS, id="grants are ignored"),
        pytest.param(
            worker_sessions, "own_command", lambda it, *_: it, RIGHTS, id="workers act freely"
        ),
        pytest.param(
            ticks._JobTicks,
            "_placement",
            lambda *_: Skip(Reason.OVERLAP, ""),
            ONCE,
            id="false skips",
        ),
        pytest.param(incidents, "_open", lambda *_: None, NOTIFIED, id="incidents stay open"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, bug, promise):
    monkeypatch.setattr(owner, name, bug)
    first_failure((promise,))


@pytest.mark.full
def test_a_failure_is_told_without_the_steps_that_it_does_not_need(monkeypatch):
    monkeypatch.setattr(Caller, "granted_tags", None)
    story, result = first_failure((RIGHTS,))
    short, again = shortened(story, result)
    assert again.violation.rule == result.violation.rule
    assert len(short.steps) <= 6 < len(story.steps)
    assert "BROKEN: rights" in explain(short, again)
