"""A command wakes every worker that it concerns. The cluster simulations check this too."""

import pytest

from croncord.domain.feature_level import LEVEL
from croncord.state.cluster import worker_orders
from tests.recording.journals_of_release import scenes
from tests.recording.replay import replayed
from tests.support.woken_workers import WokenWorkers

pytestmark = pytest.mark.full


def overlooked():
    for name, steps in scenes(LEVEL):
        workers = WokenWorkers()
        for number, _, command, _, state in replayed(steps):
            if nodes := workers.overlooked(state):
                yield name, number, type(command).__name__, nodes


def test_no_command_of_the_scenes_overlooks_a_worker():
    assert list(overlooked()) == []


def test_the_comparison_detects_a_run_that_leaves_its_node_unseen(monkeypatch):
    monkeypatch.setattr(worker_orders.OrderTracker, "run_ids", frozenset())
    assert any(overlooked())
