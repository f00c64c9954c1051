"""Planted bugs in batch scheduling. The checker must find each."""

from msgspec.structs import replace

from croncord.domain.feature_level import LEVEL, Rule
from croncord.domain.runs import business_date, exit_codes
from croncord.domain.runs.group_verdict import Tally
from croncord.domain.runs.wait import AwaitedDay
from croncord.features.calendars.moves import CalendarChange
from croncord.node.files.watcher import FileWatcher
from croncord.scheduler.awaited_dates import AwaitedDates
from croncord.service.jobs.wait_warnings import DateWarnings
from croncord.state.groups import kills, results, turns
from croncord.state.groups.group import Group
from croncord.state.runs import after_end, retries
from croncord.state.waiting import file_conditions, job_conditions
from tests.simulation.batch.history import START


def _change_result(patch, owner, name: str, change) -> None:
    original = getattr(owner, name)
    patch(owner, name, lambda *arguments: change(original(*arguments)))


def without(rule: Rule):
    """Return a bug that restores the behavior of the releases before a rule."""

    def plant(patch) -> None:
        patch(rule, "level", LEVEL + 1)

    plant.__name__ = f"without_{rule.name.lower()}"
    return plant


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
