# Replicated state: CONTRIBUTING.md says how to change it.
"""Opens and closes failures in the command that ends a run, so that all members agree."""

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.failures import (
    ANY,
    CLUSTER_MAX,
    JOB_MAX,
    OVERFLOW,
    OpenFailure,
    Work,
    covered_keys,
    is_owed,
    stands_in,
    with_failure,
)
from croncord.domain.model import AHEAD, Job
from croncord.domain.notifications.alert_rules import is_reported_drop, precedes_skips
from croncord.domain.notifications.model import AlertState
from croncord.domain.notifications.routing import channels_of, kinds_of
from croncord.domain.runs.error_pattern import failure_digest
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.placement import cleared_scopes, is_in_target, overlap_scope
from croncord.domain.runs.record import Run, slots_overlap
from croncord.domain.runs.status import status
from croncord.state.cluster.awaited import is_returning
from croncord.state.failures.backfill_results import count_in_backfill
from croncord.state.failures.giving_up import (
    GIVEN_UP,
    is_given_up,
    is_given_up_skip,
    with_routine_noted,
)
from croncord.state.failures.overtaken import has_later_success, is_overtaken
from croncord.state.failures.reading import (
    backfill_of,
    has_succeeded_since,
    is_failing,
    is_guarded_at_level_7,
    is_idle,
    new_failure,
    repeated_failure,
    work_of_run,
)
from croncord.state.notifications.alerts import blocking_runs, notify_owed_step
from croncord.state.state import LOST_KEPT, ClusterState, FeatureTable

HELD_STEPS = FeatureTable("held_steps", tuple[OpenFailure, ...])
"""By lost run or its group, the steps skipped for it. They are owed if it turns out to have succeeded."""
_ITEMS: Final = "/#"
"""The prefix of `Work.key` for the items of a list."""


def record_run(state: ClusterState, run: Run, at: datetime, *, was_lost: bool = False) -> bool:
    """Open or close the failures of a finished run or group member. Return whether it closed any."""
    job = state.jobs.get(run.job_id)
    if job is None:
        return False
    if _replaces_blocked_step(run) and not was_lost:
        count_in_backfill(state, backfill_of(run), blocked=-1)
    if status(run).owed == "still" and repeated_failures(state, run, at):
        if not repeated_failure(state, run):  # the failure is from before its own backfill
            count_in_backfill(state, backfill_of(run), failed=1)
        if was_lost:
            withdraw_loss(state, run.id)
        return False
    if status(run).job == "success":
        if is_idle(state, run):
            return _record_idle(state, job, run, was_lost=was_lost)
        return _close(state, job, run, at, is_first_result=not (was_lost or run.rerun_of))
    if was_lost:
        _correct(state, job, run, at)
    elif run.reason is Reason.DEPENDENCY_FAILED:
        _hold(state, job, run)
    elif not is_overtaken(state, job, run):
        _open_if_owed(state, job, run, at)
    return False


def _record_idle(state: ClusterState, job: Job, run: Run, *, was_lost: bool) -> bool:
    """Leave the failures of other runs open. Return whether it has withdrawn its own loss."""
    as_failure = new_failure(state, job, run)  # only for its slot and work
    if run.item:
        _note_listed_item(state, run, as_failure.work)
    if was_lost:
        return _withdraw_idle_loss(state, run)
    if not run.rerun_of and state.failures.in_slot(as_failure.slot) is None:
        count_in_backfill(state, backfill_of(run), succeeded=1)
    return False


def _note_listed_item(state: ClusterState, member: Run, work: Work) -> None:
    """Keep the success of the member's group from closing the item's failures as unlisted."""
    for failure in state.failures.of_job(member.job_id, work.item_key):
        if failure.listed_at is None or failure.listed_at < member.decided_at:
            store(state, replace(failure, listed_at=member.decided_at))


def _withdraw_idle_loss(state: ClusterState, run: Run) -> bool:
    loss = state.failures.of_run(run.id)
    if loss is None or loss.silence or loss.is_overflow:
        return False
    withdraw_loss(state, run.id)
    count_in_backfill(state, loss.backfill, succeeded=1)
    return True


def _replaces_blocked_step(run: Run) -> bool:
    follows_rerun = run.inherited.generation > 0 and not run.rerun_of
    return follows_rerun and run.shard_index == 0 and not run.was_passed_over


def repeated_failures(state: ClusterState, run: Run, at: datetime) -> list[OpenFailure]:
    """Return the open failures that a user meant to repair with this run."""
    if own := repeated_failure(state, run):
        return [own]
    job = state.jobs.get(run.job_id)
    if job is None or job.id not in state.failures.counts:
        return []
    work = work_of_run(state, job, run)
    others = (it for it in _candidates(state, job, run, work) if it.run.flow != run.flow_id)
    return [it for it in others if _is_meant_for(run, it) and stands_in(run, it, job, at)]


def _is_meant_for(run: Run, failure: OpenFailure) -> bool:
    """Whether a user has repeated the failure's workflow run, scheduled time or date."""
    is_requested = bool(backfill_of(run) or run.is_date_given or run.inherited.generation)
    return is_requested and _is_for_same_time(run, failure)


def _is_for_same_time(run: Run, failure: OpenFailure) -> bool:
    is_same_date = run.is_date_given and run.business_date == failure.business_date
    return is_same_date or failure.run.nominal_time == run.nominal_time


def record_group(state: ClusterState, result: Run, at: datetime) -> bool:
    """Do the same for the record that stands for a finished run group."""
    job = state.jobs.get(result.job_id)
    if job is None:
        return False
    if status(result).job == "success":
        if is_idle(state, result):
            return False
        return _close(state, job, result, at, is_first_result=False)
    whole = new_failure(state, job, result)
    # Such members have opened their own entries, which may have closed or merged by now.
    if is_owed(result, whole.work, is_reported=False):
        return False
    if any(it.group == result.group for it in state.failures.of_job(job.id)):
        return False
    is_reported = is_reported_drop(result, job, blocking_runs(state, job, result), at)
    if is_owed(result, whole.work, is_reported=is_reported):
        _open(state, _with_cause(whole, result), at)
    elif is_reported:
        _open_for_alert(state, job, result, at)
    return False


def _open_if_owed(state: ClusterState, job: Job, run: Run, at: datetime) -> None:
    new = new_failure(state, job, run)
    # A group is reported as a whole.
    is_reported = not run.group and is_reported_drop(run, job, blocking_runs(state, job, run), at)
    if is_owed(run, new.work, is_reported=is_reported):
        _open(state, _with_cause(new, run), at, repeats=run.rerun_of)
        return
    if status(run).job != "exempt" and not run.rerun_of:
        count_in_backfill(state, new.backfill, skipped=1)
    if is_reported:
        _open_for_alert(state, job, run, at)


def _open_for_alert(state: ClusterState, job: Job, skipped: Run, at: datetime) -> None:
    """List a run that alerts although its own work is not owed, such as the step of a paused job.

    Any later success closes it, or a step that runs only on weekdays would owe every Sunday.
    """
    if "missed" not in kinds_of(job, state.notify_rule):
        return
    if is_given_up_skip(state, skipped):
        return
    # A calendar skips a step routinely. Unless a channel reports that, it is nobody's problem.
    is_sent = channels_of(job, state.notify_rule) and not job.spec.notify.muted
    if skipped.reason == Reason.CALENDAR and not is_sent:
        return
    new = new_failure(state, job, skipped)
    work = Work(node=new.work.node, item=new.work.item, values=ANY)
    new = replace(new, work=work, business_date=None, backfill="")
    _open(state, _with_cause(new, skipped), at)


def _with_cause(failure: OpenFailure, run: Run) -> OpenFailure:
    return replace(failure, cause=failure_digest(run))


def _with_cause_of_its_run(state: ClusterState, known: OpenFailure) -> OpenFailure:
    """Let an acknowledgment last although its run is from before causes were stored."""
    if known.cause or known.acknowledgment is None:
        return known
    run = state.run(known.run.id)
    # A late result has replaced the record of the loss that was acknowledged.
    return _with_cause(known, run) if run and run.state is known.run.state else known


def _open(state: ClusterState, new: OpenFailure, at: datetime, *, repeats: str = "") -> None:
    if _is_for_former_node(state, new):  # the runs of a removed node are declared lost afterward
        count_in_backfill(state, new.backfill, skipped=1)
        return
    table = state.failures
    known = table.of_run(new.run.id) or table.in_slot(new.slot)
    if known is not None and _gives_way(known, new):
        _remove(state, known)
        known = None
    is_repetition = known is not None
    # The rerun of a run that reached no node has a run for each node or item.
    if known is None and (whole := table.of_run(repeats)) and not whole.is_overflow:
        _remove(state, whole)
        count_in_backfill(state, whole.backfill, failed=-1)
    known = _unless_ended(state, known or table.get(new.key), at)
    if known is None and _is_full(state, new):
        new = replace(new, work=Work(node=new.work.node) if new.silence else Work(values=OVERFLOW))
        known = table.get(new.key)
    if not is_repetition:
        count_in_backfill(state, new.backfill, failed=1)
    if known is not None:
        _remove(state, known)
        new = with_failure(_with_cause_of_its_run(state, known), new, at)
    GIVEN_UP.of(state).pop(new.job_id, None)
    # Work that was given up can become routine again, as when its job is resumed.
    store(state, with_routine_noted(state, _with_acknowledgment_of_job(state, new), at))


def _gives_way(known: OpenFailure, new: OpenFailure) -> bool:
    """Whether a report or a rerun replaces an entry that does not stand for its run's own work."""
    is_for_alert = status(known.run).job == "neutral" and known.work.values == ANY
    has_own_work = new.work.values != ANY
    return known.silence is not None or (is_for_alert and has_own_work)


def _unless_ended(
    state: ClusterState, known: OpenFailure | None, at: datetime
) -> OpenFailure | None:
    """Remove given-up work that has left the list, so that its next failure is a new problem."""
    if known is None or is_failing(state, known, at):
        return known
    _remove(state, known)
    return None


def _with_acknowledgment_of_job(state: ClusterState, new: OpenFailure) -> OpenFailure:
    """Extend an acknowledgment for any error to other work, until the job has succeeded."""
    known = state.failures.newest_for_any_error(new.job_id)
    if new.acknowledgment or known is None or has_succeeded_since(state, new.job_id, known.at):
        return new
    return replace(new, acknowledgment=known, has_recurred=True)


def _is_full(state: ClusterState, new: OpenFailure) -> bool:
    # A job's first entry always fits, so that a plain job recovers by itself in a full cluster.
    table = state.failures
    count = table.counts[new.job_id] - (0 if new.silence else table.silent_counts[new.job_id])
    return count >= JOB_MAX or (count > 0 and len(table) >= CLUSTER_MAX)


def _close(state: ClusterState, job: Job, run: Run, at: datetime, *, is_first_result: bool) -> bool:
    """Apply a success to the failures and to its backfill. Return whether it closed any failure.

    A rerun or a late result is not its work's first result.
    """
    if run.did_work and not run.item:  # for items, only the result of the whole group counts
        _release_steps(state, run, at)
    if job.id not in state.failures.counts:
        _count_success(state, run, repaired=[], is_uncounted=is_first_result)
        return False
    as_failure = new_failure(state, job, run)  # only for its key, slot and work
    own = state.failures.in_slot(as_failure.slot) or _before_every_node(state, run, as_failure)
    found = (own, _failure_of_rerun(state, run), *_covered(state, job, run, as_failure.work, at))
    repaired = _without_still_owed(state, run, found)
    if run.did_work:
        _close_behind_loss(state, as_failure)
    for failure in repaired:
        _remove(state, failure)
    _count_success(state, run, repaired, is_uncounted=is_first_result and own is None)
    given_up = _given_up_to_close(state, job, run, as_failure.work)
    for failure in given_up:
        _remove(state, failure)
    if repaired:
        GIVEN_UP.of(state).pop(job.id, None)
    elif given_up:
        GIVEN_UP.of(state)[job.id] = at
    return bool(repaired or given_up)


def _count_success(
    state: ClusterState, success: Run, repaired: Iterable[OpenFailure], *, is_uncounted: bool
) -> None:
    """Update the counts of backfills, which have each piece of work once.

    Work that has a failure already counts as failed, and stays so until that failure is repaired.
    """
    for failure in repaired:
        # With `any_success`, a run for another time closes the entry without doing its work.
        if _is_for_same_time(success, failure):
            count_in_backfill(state, failure.backfill, failed=-1, succeeded=1)
    if is_uncounted:
        count_in_backfill(state, backfill_of(success), succeeded=1)


def _failure_of_rerun(state: ClusterState, run: Run) -> OpenFailure | None:
    """Return the failure of the run that this one repeats."""
    if run.group and run.variant:  # the member that stands for a group may have left it open
        return None
    return state.failures.of_run(run.rerun_of)


def _covered(
    state: ClusterState, job: Job, run: Run, work: Work, at: datetime
) -> Iterator[OpenFailure]:
    """Yield the failures whose work a success has done, as Tuesday's plain run does Monday's."""
    is_before_skips = precedes_skips(run, state.watches.get(job.id, AlertState()), at)
    for failure in _candidates(state, job, run, work):
        if is_before_skips and _awaits_later_run(failure, run):
            continue
        if stands_in(run, failure, job, at) or _replaces_lane(run, failure):
            yield failure


def _awaits_later_run(failure: OpenFailure, success: Run) -> bool:
    """Whether it is a skip after this success. If its work is a date, any run of that date does it."""
    is_later_drop = (
        status(failure.run).job == "dropped" and failure.run.nominal_time > success.nominal_time
    )
    return is_later_drop and failure.work.date is None


def _without_still_owed(
    state: ClusterState, success: Run, failures: Iterable[OpenFailure | None]
) -> list[OpenFailure]:
    """Return each of these failures once, unless the success must leave it open."""
    by_key = {it.key: it for it in failures if it is not None}
    return [it for it in by_key.values() if not (it.is_overflow or _stays_owed(state, success, it))]


def _given_up_to_close(
    state: ClusterState, job: Job, success: Run, done: Work
) -> list[OpenFailure]:
    """Return the given-up failures that a success on their node closes without doing their work.

    They stayed only so that the acknowledgment could be undone.
    """
    if job.id not in state.failures.acknowledged_counts or success.item:
        return []
    nodes = cleared_scopes(job.spec, success.target) | _absent_nodes(state, job)
    failures = (it for node in nodes for it in state.failures.acknowledged(job.id, node))
    failures = (it for it in failures if is_given_up(it) and not _awaits_like_work(it, done))
    return [it for it in failures if not _is_untested(state, success, it)]


def _awaits_like_work(failure: OpenFailure, done: Work) -> bool:
    """Whether it needs a success with its values, as Sunday's full dump does on a later Sunday."""
    is_routine = failure.acknowledgment is not None and failure.acknowledgment.is_routine
    return is_routine and done.values not in (failure.work.values, ANY)


def _absent_nodes(state: ClusterState, job: Job) -> set[str]:
    """Return the nodes with acknowledged failures that have not come back after a restore."""
    names = state.failures.acknowledged_nodes(job.id)
    return {it for it in names if it and not is_in_target(job.spec.target, state.nodes, it)}


def _before_every_node(state: ClusterState, run: Run, done: OpenFailure) -> OpenFailure | None:
    """Return the failure that a rerun repeats, if its job became an every-node job in between."""
    if not (run.rerun_of and done.work.node):
        return None
    found = state.failures.in_slot(replace(done, work=replace(done.work, node="")).slot)
    is_for_group = found is not None and bool(found.group) and not found.work.item
    return found if found and found.run.target == run.target and not is_for_group else None


def _is_untested(state: ClusterState, run: Run, failure: OpenFailure) -> bool:
    has_run = status(failure.run).broke != "no" and failure.run.reason != Reason.START_FAILED
    return bool(failure.silence) or (has_run and is_guarded_at_level_7(state, run))


def _stays_owed(state: ClusterState, result: Run, failure: OpenFailure) -> bool:
    """Whether a success hides that it did not try the failed command or item."""
    if _is_untested(state, result, failure):
        return True
    # A group with tolerated failures is a warning too, and does not say what its members found.
    may_be_idle = result.variant == "empty_list" or result.reason is Reason.WARNING
    is_for_item = bool(failure.work.item) and not result.item
    return may_be_idle and is_for_item and _is_meant_for(result, failure)


def _replaces_lane(run: Run, failure: OpenFailure) -> bool:
    """Whether it repeats the failed step after an upstream rerun on other nodes, as after a move."""
    failed = failure.run
    lane = run.inherited.lane
    is_later = failed.flow == run.flow_id and failed.generation < run.inherited.generation
    is_moved = failed.lane != lane and slots_overlap(failed.lane, lane)
    return is_later and is_moved


def _close_behind_loss(state: ClusterState, done: OpenFailure) -> None:
    """Forget a repaired failure that a lost run has replaced.

    Monday's run fails, Tuesday's is lost, and a rerun repairs Monday's. If Tuesday's node then
    reconnects, Monday's failure must not return.
    """
    entry = state.failures.get(done.key)
    if entry is None or entry.before_loss is None:
        return
    if done.run.flow == entry.before_loss.flow and done.run.flow != entry.run.flow:
        store(state, replace(entry, before_loss=None, count=1, since=entry.failed_at))


def _candidates(state: ClusterState, job: Job, run: Run, work: Work) -> Iterator[OpenFailure]:
    """Yield the failures of the run's work, and those of items that are no longer on the list.

    The rerun of a group does not show that an item is gone: the group may have done `b.csv` before
    another group failed it.
    """
    keys = covered_keys(run, work, job.spec)
    prefixes = set(keys)
    if job.spec.recovery == "any_success":  # entries from before that setting have other keys
        prefixes.add(work.item_key)
    if run.is_date_given:  # it stands for all scheduled times of that date
        prefixes.add(work.date_key)
    for prefix in sorted(prefixes):
        yield from state.failures.of_job(job.id, prefix)
    if run.item:  # one member does not know the whole list
        return
    if not run.rerun_of:
        yield from _unlisted_items(state, run, keys)
    else:
        yield from _items_of_earlier_list(state, run)


def _unlisted_items(state: ClusterState, run: Run, keys: Collection[str]) -> Iterator[OpenFailure]:
    """Yield the failures of the items that a complete group lacks, such as a deleted customer.

    Only failures from before the group's creation count. A group that overlaps another may have
    done an item before the other one failed it.
    """
    items = state.failures.of_job(run.job_id, _ITEMS)
    tolerated = {it.work.item for it in items if it.group == run.group}
    for failure in items:
        if failure.listed_at is not None and failure.listed_at >= run.decided_at:
            continue
        is_absent = failure.failed_at <= run.decided_at and failure.work.item not in tolerated
        if is_absent and replace(failure.work, item="").key in keys:
            yield failure


def _items_of_earlier_list(state: ClusterState, run: Run) -> Iterator[OpenFailure]:
    """Yield the failed items from before an upstream rerun, whose new group needed a retry."""
    for failure in state.failures.of_job(run.job_id, _ITEMS):
        is_earlier = failure.run.generation < run.inherited.generation
        if failure.run.flow == run.flow_id and is_earlier:
            yield failure


def _correct(state: ClusterState, job: Job, run: Run, at: datetime) -> None:
    """Apply the late result of a lost run, unless a success or a later failure has replaced it."""
    known = state.failures.of_run(run.id)
    if known is None:
        return
    if status(run).owed == "always":
        _open(state, _with_cause(new_failure(state, job, run), run), at)
    else:
        withdraw_loss(state, run.id)
        count_in_backfill(state, known.backfill, skipped=1)


def withdraw_loss(state: ClusterState, run_id: str) -> None:
    """Take back the failure of a lost run that is running again, or that a user had killed."""
    failure = state.failures.of_run(run_id)
    if failure is None or failure.is_overflow:
        return
    _remove(state, failure)
    earlier = failure.before_loss
    if earlier is None or earlier.flow != failure.run.flow:
        count_in_backfill(state, failure.backfill, failed=-1)
    # A node that returns can report on both losses, and on the earlier one first.
    current = state.run(earlier.id) if earlier else None
    if current and _leaves_no_failure(state, current, failure):
        return
    if failure.count > 1:
        restored = replace(
            failure, run=earlier or failure.run, count=failure.count - 1, before_loss=None, cause=""
        )
        if not (state.failures.of_run(restored.run.id) or state.failures.in_slot(restored.slot)):
            store(state, restored)


def _leaves_no_failure(state: ClusterState, earlier: Run, failure: OpenFailure) -> bool:
    """Whether the entry is settled by the lost run before the one that it shows.

    A run that is active again, or had nothing to do, does not repair a failure before the two.
    """
    if earlier.is_open or is_idle(state, earlier):
        return failure.count <= 2
    return status(earlier).job == "success"


def settle_silence(
    state: ClusterState, job_id: str, target: str, reported: Collection[datetime], at: datetime
) -> None:
    """Follow a report or the end of a delegation.

    A time that stays lost is an ordinary failure, unless a later run has done its work meanwhile.
    """
    if job_id not in state.failures.silent_counts:
        return
    for failure in state.failures.of_job(job_id, f"{target}/"):
        if failure.silence is None:
            continue
        _remove(state, failure)
        last = failure.run.nominal_time
        if last in reported:
            continue
        count = max(1, failure.count - sum(failure.since <= it < last for it in reported))
        owner = state.delegations.of_job(job_id).get(failure.silence.node)
        if owner is not None and owner.reported_until < last <= at + AHEAD:
            silence = replace(failure.silence, since=owner.reported_until)
            store(state, replace(failure, count=count, silence=silence))
        elif not _is_done_since(state, failure):
            _open(state, replace(failure, count=count, silence=None), at)


def _hold(state: ClusterState, job: Job, step: Run) -> None:
    lost = state.lost.get(step.upstream)
    if lost is None:
        return
    held = HELD_STEPS.of(state)
    key = lost.group or lost.id
    held[key] = (*held.get(key, ()), new_failure(state, job, step))
    while len(held) > LOST_KEPT:
        del held[next(iter(held))]


def close_outdated_silences(state: ClusterState) -> None:
    """Follow a restore, which can find the success of a later time than an unreported one."""
    for failure in [it for it in state.failures.values() if it.silence]:
        if _is_done_since(state, failure):
            _remove(state, failure)


def _release_steps(state: ClusterState, run: Run, at: datetime) -> None:
    """Open failures for the steps that were skipped while this successful run counted as lost."""
    is_member = bool(run.group and run.target)
    if is_member or (run.group and run.rerun_of):  # a continued group starts the steps itself
        return
    for step in HELD_STEPS.of(state).pop(run.group or run.id, ()):
        if step.job_id in state.jobs and not _is_done_since(state, step):
            _open(state, step, at)
            notify_owed_step(state, step, at)


def _is_done_since(state: ClusterState, failure: OpenFailure) -> bool:
    last = state.result_of(failure.job_id).conclusive.get(failure.work.node)
    if last is None or status(last).job != "success":
        return False
    is_plain = not failure.work.has_inputs and failure.work.date is None
    # A success in the same workflow run can be from before the lost run, if that is a rerun.
    is_repeated = last.flow == failure.run.flow and last.decided_at >= failure.run.decided_at
    if is_repeated:
        return True
    if not (is_plain and last.order > failure.run.order):
        return False
    return has_later_success(state, failure, last)


def close_for_former_nodes(state: ClusterState, failures: Iterable[OpenFailure]) -> None:
    """Close those whose node was removed, or is no longer in the job's target."""
    for failure in [it for it in failures if _is_for_former_node(state, it)]:
        _remove(state, failure)


def _is_for_former_node(state: ClusterState, failure: OpenFailure) -> bool:
    name = failure.work.node
    target = state.jobs[failure.job_id].spec.target
    if not name:
        return False
    if not overlap_scope(target, name):
        return True
    if is_returning(state, name):  # its labels are unknown until it has started
        return bool(target.nodes) and name not in target.nodes
    return not is_in_target(target, state.nodes, name)


def store(state: ClusterState, failure: OpenFailure) -> None:
    state.failures[failure.key] = failure
    _mark_date(state, failure)


def _remove(state: ClusterState, failure: OpenFailure) -> None:
    del state.failures[failure.key]
    _mark_date(state, failure)


def _mark_date(state: ClusterState, failure: OpenFailure) -> None:
    if failure.business_date is not None:
        state.waits.mark(failure.job_id, failure.business_date)
