"""Planted bugs in batch scheduling. The checker must find each."""

from msgspec.structs import replace

from croncord.domain.jobs import eligibility
from croncord.domain.runs import business_date, exit_codes
from croncord.domain.runs.group_verdict import Tally, member_result
from croncord.domain.runs.wait import AwaitedDay, Wait
from croncord.features.calendars.moves import CalendarChange
from croncord.node.files.watcher import FileWatcher
from croncord.scheduler import awaited_dates, holds, placement, ticks, waits
from croncord.scheduler.awaited_dates import AwaitedDates
from croncord.service.jobs.wait_warnings import DateWarnings
from croncord.service.runs.group_history import GroupHistory
from croncord.state.cluster import settings
from croncord.state.groups import kills, results, turns
from croncord.state.groups.group import Group
from croncord.state.runs import after_end, endings, retries
from croncord.state.runs import results as run_results
from croncord.state.state import ClusterState
from croncord.state.waiting import completeness, date_results, file_conditions, job_conditions
from croncord.state.workflows import dependents, joins
from tests.simulation.batch.history import START


def _change_result(patch, owner, name: str, change) -> None:
    original = getattr(owner, name)
    patch(owner, name, lambda *arguments: change(original(*arguments)))


def pause_discards_runs(patch) -> None:
    for module in (endings, settings):
        patch(module, "follow_pauses", lambda _state, runs, _at: runs)


def blackout_holds_nothing(patch) -> None:
    patch(holds.Holds, "_closed_by", lambda *_: "")
    patch(ticks._JobTicks, "_starts_in_blackout", lambda *_: False)


def files_are_not_checked_at_launch(patch) -> None:
    patch(Wait, "needs_launch_check", False)


def jobs_are_not_checked_at_launch(patch) -> None:
    patch(Wait, "is_rechecked", False)


def upstream_jobs_do_not_count(patch) -> None:
    for module in (completeness, job_conditions, awaited_dates):
        patch(module, "steps_up_to", lambda _state, job: [completeness.Step(job)])


def waits_never_warn(patch) -> None:
    patch(run_results, "with_wait_warning", lambda run: run)
    patch(date_results, "_gaps", lambda *_: ())


def empty_list_ends_all_branches(patch) -> None:
    for module in (dependents, joins):
        patch(module, "with_work", lambda inherited, **_: inherited)


def idle_retry_is_a_plain_success(patch) -> None:
    patch(run_results, "_follows_failure", lambda *_: False)


def changed_nodes_are_forgotten(patch) -> None:
    patch(holds, "changed_nodes", lambda *_: [])


def idle_canary_passes(patch) -> None:
    with_evidence = results._with_evidence

    def counting_idle_runs(group, run):
        group = with_evidence(group, run)
        if member_result(run) == "nothing" and run.turn and run.turn.is_canary:
            return replace(group, passed_canaries=group.passed_canaries + 1)
        return group

    patch(results, "_with_evidence", counting_idle_runs)


def absent_node_is_no_failure(patch) -> None:
    patch(run_results, "with_node_expected", lambda _state, run: run)


def unable_node_gets_no_run(patch) -> None:
    for module in (eligibility, placement):
        patch(module, "is_expected", lambda job, node: eligibility.may_run(job, node, {}))


def repaired_group_starts_no_steps(patch) -> None:
    to_resume = GroupHistory.to_resume

    def without_steps(self, *arguments):
        first, repetition = to_resume(self, *arguments)
        return replace(first, fire_dependents=False), repetition

    patch(GroupHistory, "to_resume", without_steps)


def file_does_not_give_the_date(patch) -> None:
    patch(waits, "_takes_date_of_file", lambda *_: False)


def zone_of_the_schedule_is_ignored(patch) -> None:
    patch(business_date, "date_zone", lambda spec: spec.timezone)


def backfill_has_no_order(patch) -> None:
    patch(ClusterState, "earlier_waiting_run", lambda *_: "")


def batch_is_unlimited(patch) -> None:
    _change_result(patch, turns, "group_of", lambda group: replace(group, batch=group.size))


def pause_is_ignored(patch) -> None:
    patch(results, "_with_pause", lambda group, *_: group)


def canaries_are_ignored(patch) -> None:
    patch(Group, "canaries_left", 0)


def rollout_never_stops(patch) -> None:
    patch(results, "_stop_cause", lambda *_: "")


def group_kill_does_nothing(patch) -> None:
    patch(kills, "kill_members", lambda *_: [])


def one_success_is_enough_for_a_group(patch) -> None:
    verdict = Tally.verdict.fget
    patch(
        Tally, "verdict", property(lambda it: "success" if it.count("succeeded") else verdict(it))
    )


def group_outputs_are_kept(patch) -> None:
    patch(results, "drop_fan_out_data", lambda *_: None)


def no_retry_is_ignored(patch) -> None:
    patch(retries, "forbids_retry", lambda *_: False)


def nothing_to_do_is_a_plain_success(patch) -> None:
    _change_result(patch, exit_codes, "meaning_of", lambda meaning: (meaning[0], None))


def day_starts_at_midnight(patch) -> None:
    patch(business_date, "business_date", lambda _spec, at, *_: at.date())


def later_scheduled_times_are_not_awaited(patch) -> None:
    patch(AwaitedDay, "end_for", lambda *_: START)


def every_date_is_the_first(patch) -> None:
    patch(AwaitedDates, "_last_date_with_runs", lambda *_: None)


def late_waits_are_saved_silently(patch) -> None:
    patch(DateWarnings, "_late_times", lambda *_: ())


def job_condition_is_never_met(patch) -> None:
    patch(job_conditions, "evidence_of", lambda *_: None)


def growing_file_is_ready(patch) -> None:
    patch(FileWatcher, "_observe", lambda *_: "ready")


def used_files_are_forgotten(patch) -> None:
    patch(file_conditions, "use_file", lambda *_: True)


def after_end_delay_is_too_short(patch) -> None:
    due = after_end.due_after_end
    patch(after_end, "due_after_end", lambda job, delay, at: due(job, delay * 2 // 3, at))


def after_end_stops_after_one_run(patch) -> None:
    patch(after_end, "has_scheduled_run", lambda _state, job: job.decided_until is not None)


def holiday_change_moves_nothing(patch) -> None:
    _change_result(
        patch, CalendarChange, "_move", lambda it: replace(it, next_due=it.due, moved=None)
    )
