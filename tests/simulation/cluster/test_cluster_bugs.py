"""A checker that finds no bug checks nothing: each planted bug has to be found."""

import pytest

from tests.simulation.cluster import bugs_across_jobs, bugs_clocks  # noqa: F401 - they register their bugs
from tests.simulation.cluster.bug_searches import SEARCHES, search_plan
from tests.simulation.cluster.bugs import BUGS, planted
from tests.simulation.cluster.scenario import run_scenario

pytestmark = pytest.mark.simulation

KNOWN_SEEDS = {
    "a_ledger_is_never_filled": 0,
    "a_machine_that_starts_anew_gets_no_row": 0,
    "a_node_that_joins_gets_no_row": 3,
    "a_plan_does_not_see_its_own_orders": 0,
    "all_late_ticks_are_passed_over": 0,
    "backfills_know_no_limit": 3,
    "calendars_are_not_asked_after_an_outage": 2,
    "caught_up_all_at_once": 5,
    "dependents_of_a_lost_run_are_forgotten": 3,
    "each_node_believes_its_own_clock": 0,
    "forgotten_open_runs": 0,
    "kill_forgotten_on_restart": 7,
    "late_result_overwrites_a_retry": 2,
    "launch_before_commit": 0,
    "lock_by_job_name": 0,
    "locks_are_let_go_with_the_leader": 1,
    "locks_are_taken_unseen": 1,
    "lost_is_launched_again": 4,
    "lost_stays_lost": 3,
    "next_from_now_after_failover": 0,
    "notes_of_an_old_disk_are_believed": 1,
    "overlap_is_not_looked_at": 0,
    "pause_is_not_seen_by_decisions_under_way": 0,
    "reassign_of_a_claimed_run": 0,
    "restore_that_merges": 0,
    "result_lost_during_election": 2,
    "retries_go_on_in_a_pause": 5,
    "retry_without_end": 0,
    "run_ids_by_chance": 0,
    "scripts_go_by_the_leaders_clock_alone": 0,
    "skipped_ticks_leave_no_row": 0,
    "start_before_the_instant": 0,
    "success_is_taken_for_always": 2,
    "ticks_beyond_the_batch_are_dropped": 0,
    "wall_clock_in_apply": 0,
    "what_a_leader_declares_is_no_failure": 3,
    "what_a_wrong_clock_decided_stays": 9,
    "what_is_out_of_sight_goes_on": 9,
    "what_left_no_trace_before_a_power_cut_never_began": 0,
    "who_comes_back_late_is_not_heard": 1,
}
"""A seed that shows the bug, for those that show soon, so that the test is short. Others are
tried when it does not: any change of the program makes other scenarios of the seeds."""
SEEDS = 40
"""Within so many seeds each bug is found."""


def found(name, seeds):
    """Return the first seed under which the verifiers tell a planted bug."""
    with planted(name) as bug:
        for seed in seeds:
            _story, violations = run_scenario(search_plan(seed, name))
            if bug.kinds & {violation.kind for violation in violations}:
                return seed
    return None


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(BUGS))
def test_a_planted_bug_is_found(name):
    seeds = sorted(range(SEEDS), key=lambda seed: seed != KNOWN_SEEDS.get(name))
    assert found(name, seeds) is not None, f"{name}: {BUGS[name].about}"


@pytest.mark.parametrize("name", sorted(BUGS))
def test_a_bug_can_be_planted(name):
    """Fails at once when a name that the bug replaces has changed."""
    with planted(name) as bug:
        assert bug.kinds


@pytest.mark.full
@pytest.mark.parametrize("seed", range(4))
def test_without_a_bug_nothing_is_found(seed):
    _story, violations = run_scenario(search_plan(seed))
    assert violations == []


@pytest.mark.full
@pytest.mark.parametrize("name", sorted(SEARCHES))
def test_without_its_bug_a_hunt_of_its_own_finds_nothing(name):
    _story, violations = run_scenario(search_plan(0, name))
    assert violations == []
