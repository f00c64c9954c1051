"""Random batch jobs under faults: groups, waits, exit codes and business days follow the manual."""

from collections import Counter

import pytest

from tests.simulation import batch_bugs as bugs
from tests.simulation.batch_scenario import run_seed
from tests.simulation.workflow_scenario import describe

pytestmark = pytest.mark.simulation

SEEDS = (4, 6, 13, 17, 15, 7, 23)
COMMON_SITUATIONS = (
    "leader changes",
    "restarts from a snapshot",
    "one run for each item or node",
    "a script gets its item or node",
    "empty lists",
    "members start in order",
    "batch size",
    "pause between runs",
    "canaries succeed first",
    "failed canaries",
    "too many failures stop a rollout",
    "a stop has a cause",
    "continue repeats what did not succeed",
    "a group kill ends all",
    "a group keeps its version",
    "groups do not overlap",
    "groups of an edited job",
    "groups with a lost run",
    "groups with tolerated failures",
    "retried members",
    "a dependent follows success",
    "a dependent follows failure",
    "a dependent starts after the end",
    "a dependent starts at most once",
    "no dependent after failure",
    "no dependent after nothing",
    "no dependent after skipped",
    "no dependent after success",
    "a success matches its exit code",
    "a failure matches its exit code",
    "finished work is not repeated",
    "no_retry ends a run",
    "business date",
    "runs after their business date",
    "no start before the awaited job",
    "no start before the file is steady",
    "a wait ends once all is met",
    "a wait ends at its limit",
    "a release ends the wait",
    "expiry with miss",
    "expiry with run",
    "expiry with skip",
    "waits for a group",
    "waits for the previous business day",
    "a new file starts one run",
    "no new file is left out",
    "@after-end continues",
    "@after-end is not early",
    "@after-end groups",
    "one launch for each scheduled time",
    "a business day's run starts",
    "schedules that a holiday change moved",
    "a succeeded job status is true",
    "a succeeded wait status is true",
    "a succeeded workflow status is true",
)
RARE_SITUATIONS = ("a dependent follows a late success", "waiting is no misfire")


def checked_counts(seed):
    report = run_seed(seed)
    assert not report.violations, describe(seed, report, "batch")
    return report.counts


def test_batch_jobs_follow_every_rule():
    """`SEEDS` exercise all rules today. Others are added if a change in the product alters that."""
    counts = sum(map(checked_counts, SEEDS), Counter())
    for seed in range(24, 44):
        if not counts.keys() >= set(COMMON_SITUATIONS):
            counts += checked_counts(seed)
    assert [name for name in COMMON_SITUATIONS if not counts[name]] == []


@pytest.mark.slow
def test_batch_jobs_follow_every_rule_under_60_seeds():
    counts = sum(map(checked_counts, range(60)), Counter())
    assert [name for name in COMMON_SITUATIONS + RARE_SITUATIONS if not counts[name]] == []


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.mark.parametrize(
    ("plant", "rule", "seed"),
    [
        (bugs.batch_is_unlimited, "batch size", 6),
        (bugs.one_success_is_enough_for_a_group, "no dependent after failure", 12),
        (bugs.later_scheduled_times_are_not_awaited, "no start before the awaited job", 6),
        (bugs.after_end_stops_after_one_run, "@after-end continues", 0),
        (bugs.holiday_change_moves_nothing, "one launch for each scheduled time", 4),
        slow(bugs.pause_is_ignored, "pause between runs", 0),
        slow(bugs.canaries_are_ignored, "canaries succeed first", 0),
        slow(bugs.rollout_never_stops, "too many failures stop a rollout", 10),
        slow(bugs.group_kill_does_nothing, "a group kill ends all", 8),
        slow(bugs.group_outputs_are_kept, "leftover", 6),
        slow(bugs.no_retry_is_ignored, "no_retry ends a run", 106),
        slow(bugs.nothing_to_do_is_a_plain_success, "a success matches its exit code", 6),
        slow(bugs.day_starts_at_midnight, "business date", 6),
        slow(bugs.job_condition_is_never_met, "a wait ends once all is met", 4),
        slow(bugs.growing_file_is_ready, "no start before the file is steady", 6),
        slow(bugs.used_files_are_forgotten, "a new file starts one run", 6),
        slow(bugs.after_end_delay_is_too_short, "@after-end is not early", 6),
    ],
)
def test_the_checker_finds_a_planted_bug(plant, rule, seed, monkeypatch):
    plant(monkeypatch.setattr)
    assert any(rule in dict(run_seed(each).violations) for each in (seed, *range(20)))


def test_a_seed_always_gives_the_same_report():
    assert run_seed(1) == run_seed(1)
