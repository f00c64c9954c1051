"""The status table keeps the answers on which stored journals depend."""

import pytest

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.status import (
    BROKEN_STATES,
    FAILURE_STATES,
    STATUSES,
    UNSUCCESSFUL_STATES,
    shown_state,
    status_of,
    worst_state,
)
from croncord.domain.runs.status_style import STYLES
from croncord.web import charts

STOPS = "paused cluster_paused calendar outside_dates"
SKIPS = {
    "dependents": ("skipped", {"failure": "dependency_failed", "not_needed": "nothing_to_do"}),
    "group": (
        "skipped",
        {"left": "node_left", "stopped": "rollout_stopped", "nothing": "nothing_to_do"},
    ),
    "job": (
        "dropped",
        {
            "neutral": f"{STOPS} refused deleted restored clock_set_back dependency_failed host_off",
            "exempt": "node_left nothing_to_do",
        },
    ),
    "alert": (
        "dropped",
        {
            "stopped": STOPS,
            "none": "refused deleted dependency_failed node_left nothing_to_do wait_expired host_off",
        },
    ),
    "deadline": (
        "unmet",
        {
            "waived": STOPS,
            "exempt": "refused deleted clock_set_back node_left nothing_to_do host_off",
        },
    ),
    "date": (
        "counts",
        {
            "no_work": "nothing_to_do node_left",
            "unapproved": "refused expired",
            "ignored": "calendar outside_dates clock_set_back overlap replaced queue_full "
            "cluster_delay host_off",
        },
    ),
    "broke": ("no", {}),
}


@pytest.mark.parametrize("column", SKIPS)
def test_each_reason_for_a_skip_keeps_its_meaning(column):
    default, exceptions = SKIPS[column]
    expected = dict.fromkeys(Reason, default)
    for value, reasons in exceptions.items():
        expected |= dict.fromkeys(map(Reason, reasons.split()), value)
    assert {it: getattr(status_of(RunState.SKIPPED, it), column) for it in Reason} == expected


@pytest.mark.parametrize(
    ("state", "reason", "expected"),
    [
        ("succeeded", None, "success succeeded success none met counts no"),
        ("succeeded", "warning", "success succeeded success none met counts no"),
        ("succeeded", "nothing_to_do", "nothing nothing success none met no_work no"),
        ("failed", "start_failed", "failure failed failure failure unmet counts retried"),
        ("timed_out", "timeout", "failure failed failure failure unmet counts retried"),
        ("lost", "node_down", "failure failed failure lost unmet counts unknown"),
        ("killed", "requested", "failure killed neutral none unmet counts no"),
        ("killed", "replaced", "failure killed dropped dropped unmet counts no"),
        ("missed", "wait_expired", "failure missed failure missed unmet counts no"),
        ("missed", "rollout_stopped", "failure missed failure missed unmet counts no"),
    ],
)
def test_the_other_results_keep_their_meaning(state, reason, expected):
    assert [getattr(status_of(state, reason), it) for it in SKIPS] == expected.split()


def test_the_derived_sets_and_the_order():
    assert UNSUCCESSFUL_STATES == ("failed", "timed_out", "lost", "killed", "missed")
    assert FAILURE_STATES == ("failed", "timed_out", "lost", "missed")
    assert BROKEN_STATES == ("failed", "timed_out", "lost")
    assert worst_state([RunState.SUCCEEDED, RunState.SKIPPED]) is RunState.SKIPPED
    assert worst_state([RunState.FAILED, RunState.RUNNING]) is RunState.RUNNING


def test_each_state_has_a_row_and_each_row_a_style_that_charts_can_draw():
    assert {state for state, reason in STATUSES if reason is None} == set(RunState)
    assert {it.shown for it in STATUSES.values()} <= STYLES.keys()
    for state, reason in STATUSES:
        assert "<path" in charts.strip([{"state": state, "reason": reason}], cells=1)


def test_a_state_of_a_newer_node_is_shown_by_its_name():
    assert shown_state("hibernating", None) == "hibernating"
