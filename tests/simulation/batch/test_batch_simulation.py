"""Random batch jobs under faults: groups, waits, holds, joins and dates follow the manual."""

from collections import Counter

import pytest

from tests.simulation.batch import bugs
from tests.simulation.batch.scenario import has_many_faults, run_seed, theme_of
from tests.simulation.batch.themes import MIXED, MONTH_END, ROLLOUTS, WAITS, WORKFLOWS, Theme
from tests.simulation.workflow.scenario import describe

pytestmark = pytest.mark.simulation

SEEDS = range(15)
"""Each theme twice with few faults, and once with many."""
EVENTS = (
    "leader changes",
    "restarts from a snapshot",
    "job pauses",
    "cluster pauses",
    "manual requests",
    "rerun requests",
    "resume requests",
    "backfill requests",
    "rollouts that a pause interrupted",
    "rollouts that a blackout interrupted",
    "waits for a changed file",
    "waits for a job that began again",
    "waits for upstream jobs",
    "waits for the job's own previous date",
    "backfills that wait",
    "joins with an empty branch",
    "cleanups after an omitted step",
    "canaries without work",
    "nodes without a capability",
    "files found on a later date",
    "dates of another time zone",
)
COMMON_SITUATIONS = (
    *EVENTS,
    "a pause discards no run",
    "a time in a pause is skipped",
    "no start during a pause",
    "runs that continued after a pause",
    "an expiry stays open",
    "a blackout discards no run",
    "a time in a blackout is skipped",
    "no start during a blackout",
    "runs that continued after a blackout",
    "files hold at launch",
    "awaited jobs hold at launch",
    "a date is complete when all upstream is",
    "a date with a failed time warns",
    "an expired wait warns",
    "saving warns about a hopeless wait",
    "an empty list ends only its branch",
    "a step starts after all its branches",
    "no step after empty",
    "no step after failure",
    "no step after gate",
    "a workflow names the steps behind a gate",
    "a retry that finds nothing warns",
    "a rollout holds while a changed node is down",
    "a step runs again when its inputs change",
    "a run for a given date queues",
    "a backfill keeps the order",
    "one run for each item or node",
    "a script gets its item or node",
    "empty lists",
    "members start in order",
    "batch size",
    "pause between runs",
    "canaries do work first",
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
    "a given date is kept",
    "a step or rerun keeps the date",
    "the date is that of the file",
    "the date is that of the schedule's zone",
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
    assert not report.violations, describe(seed, report, "batch.scenario")
    return report.counts


@pytest.mark.parametrize("seed", SEEDS[:3])
def test_batch_jobs_break_no_rule(seed):
    assert checked_counts(seed)


@pytest.mark.full
def test_batch_jobs_follow_every_rule():
    """`SEEDS` exercise all rules today. Others are added if a change in the product alters that."""
    counts = sum(map(checked_counts, SEEDS), Counter())
    for seed in range(len(SEEDS), 60):
        if not counts.keys() >= set(COMMON_SITUATIONS):
            counts += checked_counts(seed)
    assert [name for name in COMMON_SITUATIONS if not counts[name]] == []


@pytest.mark.slow
def test_batch_jobs_follow_every_rule_under_150_seeds():
    counts = sum(map(checked_counts, range(150)), Counter())
    assert [name for name in COMMON_SITUATIONS + RARE_SITUATIONS if not counts[name]] == []


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


def seeds_of(theme):
    """Return enough seeds that a planted bug shows in one, preferring those with few faults."""
    seeds = [it for it in range(200) if theme_of(it) is theme]
    return sorted(seeds, key=has_many_faults)


@pytest.mark.full
@pytest.mark.parametrize(
    ("plant", "theme", "rule"),
    [
        # A pause holds work.
        (bugs.pause_discards_runs, ROLLOUTS, "a pause discards no run"),
        # Conditions hold at launch.
        (bugs.blackout_holds_nothing, ROLLOUTS, "no start during a blackout"),
        (bugs.files_are_not_checked_at_launch, WAITS, "files hold at launch"),
        (bugs.jobs_are_not_checked_at_launch, WAITS, "awaited jobs hold at launch"),
        slow(bugs.growing_file_is_ready, WAITS, "no start before the file is steady"),
        slow(bugs.used_files_are_forgotten, WAITS, "a new file starts one run"),
        # A date is complete only when nothing upstream is active, due or failed.
        (bugs.upstream_jobs_do_not_count, WAITS, "a date is complete when all upstream is"),
        (bugs.later_scheduled_times_are_not_awaited, WAITS, "no start before the awaited job"),
        slow(bugs.waits_never_warn, WAITS, "a date with a failed time warns"),
        slow(bugs.waits_never_warn, WAITS, "an expired wait warns"),
        slow(bugs.late_waits_are_saved_silently, WAITS, "saving warns about a hopeless wait"),
        slow(bugs.job_condition_is_never_met, WAITS, "a wait ends once all is met"),
        # An empty list ends only its own branch.
        (bugs.empty_list_ends_all_branches, WORKFLOWS, "an empty list ends only its branch"),
        (bugs.idle_retry_is_a_plain_success, WORKFLOWS, "a retry that finds nothing warns"),
        # Absence is not success.
        (
            bugs.changed_nodes_are_forgotten,
            ROLLOUTS,
            "a rollout holds while a changed node is down",
        ),
        (bugs.idle_canary_passes, ROLLOUTS, "canaries do work first"),
        (bugs.absent_node_is_no_failure, ROLLOUTS, "a succeeded job status is true"),
        (bugs.unable_node_gets_no_run, ROLLOUTS, "one run for each item or node"),
        # A result is outdated when its inputs change.
        (
            bugs.repaired_group_starts_no_steps,
            WORKFLOWS,
            "a step runs again when its inputs change",
        ),
        # The business date comes from the work.
        (bugs.file_does_not_give_the_date, WAITS, "the date is that of the file"),
        (bugs.zone_of_the_schedule_is_ignored, WAITS, "the date is that of the schedule's zone"),
        (bugs.backfill_has_no_order, WAITS, "a backfill keeps the order"),
        slow(bugs.every_date_is_the_first, WAITS, "no start before the awaited job"),
        slow(bugs.day_starts_at_midnight, WAITS, "the date is that of the schedule's zone"),
        # Groups
        (bugs.batch_is_unlimited, ROLLOUTS, "batch size"),
        (bugs.one_success_is_enough_for_a_group, WORKFLOWS, "no dependent after failure"),
        slow(bugs.pause_is_ignored, ROLLOUTS, "pause between runs"),
        slow(bugs.canaries_are_ignored, ROLLOUTS, "canaries do work first"),
        slow(bugs.rollout_never_stops, ROLLOUTS, "too many failures stop a rollout"),
        slow(bugs.group_kill_does_nothing, MIXED, "a group kill ends all"),
        slow(bugs.group_outputs_are_kept, WORKFLOWS, "leftover"),
        # Exit codes and schedules
        slow(bugs.no_retry_is_ignored, MIXED, "no_retry ends a run"),
        slow(bugs.nothing_to_do_is_a_plain_success, WORKFLOWS, "a success matches its exit code"),
        (bugs.after_end_stops_after_one_run, WAITS, "@after-end continues"),
        slow(bugs.after_end_delay_is_too_short, MIXED, "@after-end is not early"),
        (bugs.holiday_change_moves_nothing, MONTH_END, "one launch for each scheduled time"),
    ],
    ids=lambda it: "" if isinstance(it, Theme) else None,
)
def test_the_checker_finds_a_planted_bug(plant, theme, rule, monkeypatch):
    plant(monkeypatch.setattr)
    assert any(rule in dict(run_seed(seed).violations) for seed in seeds_of(theme))


@pytest.mark.full
def test_a_seed_always_gives_the_same_report():
    assert run_seed(1) == run_seed(1)
