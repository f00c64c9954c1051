"""The promises, checked over a whole scenario from what the scripts and the world saw.

Names as in Jepsen's checkers and our own list: unexplained, double, extra, early, late, overlap,
ghost, unkilled, lost-ack, diverged, ledger-lie, no-recovery.

Each exception says why a user would accept it, and names the page in `docs/` that allows it.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import pairwise

from croncord.domain.model import JobSpec, SetBack
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.state.cluster.settings import PauseCluster
from croncord.state.commands import encode_command
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from tests.simulation.cluster.clocks import CLOCKS
from tests.simulation.cluster.commit_log import Timing, Verdict
from tests.simulation.cluster.descriptions import EPOCH, seconds, told
from tests.simulation.cluster.invariants import is_named, is_tick
from tests.simulation.cluster.machine import Witness
from tests.simulation.cluster.overlaps import (
    deferred_runs_do_not_follow_long_scripts,
    overlaps_are_real,
)
from tests.simulation.cluster.queries import (
    by_run,
    by_time,
    clocks_differ,
    due_ticks,
    excludes_nodes,
    has_own_lanes,
    is_in_force,
    is_limited,
    jumped,
    jumped_over_again,
    key,
    left_out,
    matching,
    scheduled_rows,
    waits_for,
)
from tests.simulation.cluster.rules import RULES, was_lost
from tests.simulation.cluster.world import Violation
from tests.simulation.cluster.world import later_than as _later_than

LATE_AFTER_SECONDS = 30.0
QUIET_SECONDS = 15.0
"""What was due so shortly before the end need not be settled."""
PROMPT_SECONDS = 3.0
RECOVERY_SECONDS = 30.0
"""After everything is healed, ticks from then on must be met."""
_NEVER_RAN = frozenset({RunState.SKIPPED, RunState.MISSED})
_BY_RULE = frozenset(
    {
        Reason.OVERLAP,
        Reason.QUEUE_FULL,
        Reason.REPLACED,
        Reason.CALENDAR,
        Reason.LOCK_HELD,
        Reason.PAUSED,
        Reason.DELETED,
        Reason.CLOCK_SET_BACK,
    }
)
_ASKED_FOR = frozenset({Trigger.MANUAL, Trigger.BACKFILL})


def verify(scenario) -> list[Violation]:
    """Return every broken promise of a scenario that has ended."""
    found: list[Violation] = []
    world = scenario.world
    if world.broken:
        name, error = world.broken[0]
        found.append(Violation("broken", f"{name}: {error!r}"))
    found += [Violation(kind, text) for kind, text in world.account.problems]
    for check in (
        every_tick_has_one_row,
        every_process_belongs_to_a_row,
        attempts_have_a_cause,
        rows_tell_the_truth,
        reasons_are_true,
        nothing_starts_too_early_or_beyond_its_window,
        runs_do_not_overlap,
        overlaps_are_real,
        deferred_runs_do_not_follow_long_scripts,
        what_is_stopped_stays_stopped,
        what_is_killed_ends,
        what_was_acknowledged_is_there,
        all_copies_agree,
        scheduling_is_back,
        nothing_is_forgotten,
        *RULES,
        *CLOCKS,
    ):
        found += [Violation(kind, text) for kind, text in check(scenario)]
    return found


Found = Iterator[tuple[str, str]]


def every_tick_has_one_row(scenario) -> Found:
    rows = scheduled_rows(scenario)
    end = _later_than(EPOCH, scenario.ends_at)
    # A clock that is ahead decides times early (reference/guarantees.md).
    ahead = timedelta(hours=2) if jumped(scenario) else timedelta(seconds=5)
    allowed: set[tuple[str, datetime]] = set()
    gaps = left_out(scenario)
    for timing in scenario.world.account.timings:
        closes, back = timing.closes or end, timing.set_back
        due_until = min(timing.closes or end, end - timedelta(seconds=QUIET_SECONDS))
        skipped_again = jumped_over_again(scenario, timing)
        for tick in due_ticks(timing, closes + ahead):
            allowed.add((timing.job_id, tick))
            had = any(is_named(run, back) for run in rows.get((timing.job_id, tick), ()))
            # Times beyond the retention limit get no record (reference/guarantees.md).
            had |= any(gap.job_id == timing.job_id and gap.due <= tick < gap.first for gap in gaps)
            # It passed before the step back, and needs a row only if it was due then, which
            # the timing of that moment checks (reference/schedules.md).
            had |= tick in skipped_again
            # Only a clock that was ahead reached it. It is judged when it really comes.
            had |= any(it.at < tick for it in _later_set_backs(scenario, timing))
            # A time that ran before the clock was set back is done (reference/guarantees.md).
            if tick <= due_until and not had and not (back and tick in back.done):
                yield "unexplained", f"{timing.job_id} {timing.spec.schedule} has no row for {tick}"
    for (job_id, tick), runs in rows.items():
        if (job_id, tick) not in allowed:
            yield "extra", f"{job_id} has a row for {tick}, which was never due: {told(runs[0])}"
        for time, same in by_time(scenario, runs).items():
            targets = [run.target for run in same]
            if len(set(targets)) != len(targets):
                yield "double", f"{job_id} has two rows for {tick}: {[told(run) for run in same]}"
            if len(same) not in {run.shard_count for run in same}:
                yield "unexplained", f"{job_id} at {tick}: {len(same)} rows, not one for each node"
            if time < 0:
                yield "identity", f"{same[0].id} is not the name of its tick"


def _later_set_backs(scenario, timing: Timing) -> Iterator[SetBack]:
    for later in scenario.world.account.timings:
        is_later = later.job_id == timing.job_id and later.since > timing.since
        if is_later and later.set_back not in (None, timing.set_back):
            yield later.set_back


def every_process_belongs_to_a_row(scenario) -> Found:
    seen = scenario.world.account.seen
    keys = set()
    for witness in scenario.world.witnesses:
        if witness.key in keys:
            yield "double", f"an attempt began twice: {told(witness)}"
        keys.add(witness.key)
        run = seen.get(witness.key.run_id)
        if run is None:
            yield "ledger-lie", f"a process without a row: {told(witness)}"
        elif run.state in _NEVER_RAN and witness.key.attempt == run.attempt:
            yield "ledger-lie", f"{run.state} {run.reason}, and it ran: {told(witness)}"


def attempts_have_a_cause(scenario) -> Found:
    account = scenario.world.account
    for run_id_, witnesses in by_run(scenario).items():
        run = account.seen.get(run_id_)
        if run is None:
            continue
        failed = 0
        for attempt in run.attempts:
            spec = account.definition_of_attempt(run, attempt.number)
            lost = attempt.state is RunState.LOST
            failed += not lost
            if lost and spec.delivery == "at_most_once":
                yield "double", f"launched again after it was lost: {told(run)}"
            if not lost and failed > spec.retries.count:
                yield "double", f"launched again with {spec.retries}: {told(run)}"
        causes = {attempt.number: attempt for attempt in run.attempts}
        for earlier, later in pairwise(witnesses):
            cause = causes.get(earlier.key.attempt)
            if cause is None:
                yield (
                    "double",
                    f"two processes without a recorded cause: {told(earlier)} {told(later)}",
                )
            # The script of a lost attempt may still be running (jobs/concurrency.md).
            elif cause.state is not RunState.LOST and (earlier.ended or 1e9) > later.began:
                yield "double", f"the attempt before had not ended: {told(earlier)} {told(later)}"
            if later.fence <= earlier.fence:
                yield "fence", f"it did not grow: {told(earlier)} {told(later)}"


def rows_tell_the_truth(scenario) -> Found:
    world = scenario.world
    processes = {witness.key: witness for witness in world.witnesses}
    for run in world.account.seen.values():
        if run.is_open:
            continue
        witness = processes.get(key(run))
        how = witness.how if witness else "nothing"
        expected = {
            RunState.SUCCEEDED: ("exited 0",),
            RunState.FAILED: ("nothing",) if run.reason is Reason.START_FAILED else ("exited 3",),
            RunState.TIMED_OUT: ("timed_out",),
            # A user can kill a run before its script starts (jobs/pausing.md).
            RunState.KILLED: ("killed", "nothing"),
        }.get(run.state)
        if expected is not None and how not in expected:
            yield "ledger-lie", f"{run.state}, and what happened is {how}: {told(run)}"
        if witness and run.state not in _NEVER_RAN and witness.node != run.node:
            yield "ledger-lie", f"it ran on {witness.node}: {told(run)}"
        # A run stays lost if its node or that node's data is gone (reference/guarantees.md).
        is_known = run.node in world.nodes and how.startswith("exited") and not witness.is_forgotten
        if run.state is RunState.LOST and is_known and witness.ended < scenario.ends_at - 30:
            yield "ledger-lie", f"its node knows that it {how}: {told(run)}"


def reasons_are_true(scenario) -> Found:
    for verdict in scenario.world.account.verdicts:
        wrong = _what_is_wrong(scenario, verdict)
        if wrong:
            row = verdict.row
            yield "ledger-lie", f"{row.state} {row.reason}, but {wrong}: {told(row)}"
    for run in scenario.world.account.seen.values():
        late = (run.decided_at - run.nominal_time).total_seconds()
        if run.trigger is Trigger.CATCH_UP and run.state not in _NEVER_RAN:
            misfire = scenario.world.account.first_definition_of(run).misfire
            if misfire.policy == "skip" or late > misfire.window_seconds:
                yield "late", f"caught up against {misfire}: {told(run)}"
        elif run.trigger is Trigger.SCHEDULE and run.state not in _NEVER_RAN:
            if late > LATE_AFTER_SECONDS + 0.001:
                yield "late", f"decided {late:.1f} s late as if in time: {told(run)}"


def _what_is_wrong(scenario, verdict: Verdict) -> str:  # noqa: C901, PLR0912 - one case per reason
    row, command = verdict.row, verdict.command
    job = verdict.job
    spec = scenario.world.account.definition_of(row)
    lane = [o for o in verdict.others if not spec.target.every_node or o.target == row.target]
    late = (verdict.at - row.nominal_time).total_seconds()
    # What waited when the clock was set back became due by the new time.
    late = max(late, (verdict.at - row.due_at).total_seconds())
    in_window = late <= spec.misfire.window_seconds
    same = [run for run in _decided_with(scenario, verdict) if run.id != row.id]
    match row.reason:
        case Reason.OVERLAP if row.trigger is Trigger.CATCH_UP and spec.misfire.policy == "run_all":
            return "it was to wait for its turn"
        case Reason.OVERLAP if is_tick(row):
            return ""  # see `overlaps_are_real`
        case Reason.CLUSTER_DELAY if not is_tick(row) or spec.overlap == "allow":
            return "it had nothing to wait for"
        case Reason.OVERLAP if not lane and not same:
            return "nothing else was open"
        case Reason.QUEUE_FULL if not lane and not same:
            return "nothing waited"
        case Reason.REPLACED if not any(_recency(other) >= _recency(row) for other in lane):
            return "nothing newer waited"
        # An edit ends a held run that does not fit it (jobs/pausing.md).
        case Reason.PAUSED if row.state is RunState.MISSED and isinstance(command, PutJob):
            return ""
        case Reason.PAUSED if not (verdict.paused or isinstance(command, PauseJob)):
            return "the job was not paused"
        case Reason.CLUSTER_PAUSED if not (
            verdict.cluster_paused or isinstance(command, PauseCluster)
        ):
            return "the cluster was not paused"
        case Reason.DELETED if job is not None and not isinstance(command, DeleteJob):
            return "the job was there"
        case Reason.LATE | Reason.NO_QUORUM if late <= LATE_AFTER_SECONDS:
            return "it was not late"
        case Reason.LATE | Reason.NO_QUORUM if _catches_all(spec.misfire) and in_window:
            return "it was to be caught up"
        # A run behind one without a node gets that node's reason (reference/runs.md).
        case Reason.NODE_DOWN if row.is_deferred:
            return ""
        case Reason.NODE_DOWN if any(it.is_deferred and it.reason is row.reason for it in lane):
            return ""
        # A drained node, or one with a wrong clock, gets no runs (reference/guarantees.md).
        case Reason.NODE_DOWN if row.target in verdict.up and not excludes_nodes(scenario):
            return f"{row.target} was up"
        # A run that has followed an edit names the target for which it waited.
        case Reason.NO_TARGET if row.detail.startswith("before the job was edited"):
            before = scenario.world.account.first_definition_of(row)
            if verdict.joined.intersection(matching(scenario, before, row.target)):
                return "nodes matched"
        case Reason.NO_TARGET if verdict.joined.intersection(matching(scenario, spec, row.target)):
            return "nodes match"
        case Reason.NO_CAPACITY if not is_limited(scenario):
            return "there is no limit"
        # A held run is missed if its calendars allow no later start (jobs/pausing.md).
        case Reason.CALENDAR if row.state is RunState.MISSED and job and job.spec.calendars:
            return ""
        case Reason.CALENDAR if not any(it.calendars for it in _gating_specs(scenario, row)):
            return "it has no calendar"
        case Reason.OUTSIDE_DATES if not any(
            _is_outside_dates(it, verdict.at) for it in _gating_specs(scenario, row)
        ):
            return "it was within its dates"
        case Reason.LOCK_HELD if not spec.locks:
            return "it needs no lock"
        case Reason.LOCK_HELD if not is_tick(row) or not (lane or same):
            return "it was to wait for the lock"
        case Reason.OVERLAP if row.trigger is Trigger.AFTER:
            return "a workflow step waits for its turn"
        case Reason.DEPENDENCY_FAILED if not row.upstream:
            return "it follows from nothing"
    return ""


def _recency(run: Run) -> tuple[datetime, datetime]:
    return run.nominal_time, run.decided_at


def _gating_specs(scenario, run: Run) -> list[JobSpec]:
    """Return the definitions that can stop a run: a step that waits follows edits of its job."""
    account = scenario.world.account
    if run.trigger is not Trigger.AFTER:
        return [account.definition_of(run)]
    return [
        job.spec
        for (job_id, version), job in account.definitions.items()
        if job_id == run.job_id and version >= run.job_version
    ]


def _is_outside_dates(spec: JobSpec, at: datetime) -> bool:
    return at < (spec.start_at or at) or (spec.end_at is not None and at >= spec.end_at)


def _catches_all(misfire) -> bool:
    return misfire.policy == "run_all" and misfire.max_runs is None


def _decided_with(scenario, verdict: Verdict) -> list[Run]:
    """Runs of the same job that the same command decided."""
    batches = getattr(verdict.command, "jobs", ())
    ids = {d.run_id for batch in batches for d in getattr(batch, "decisions", ())}
    seen = scenario.world.account.seen
    runs = (seen[each] for each in ids if each in seen)
    return [r for r in runs if r.job_id == verdict.row.job_id and r.target == verdict.row.target]


def nothing_starts_too_early_or_beyond_its_window(scenario) -> Found:
    # The cluster follows clocks that agree on a wrong time (reference/guarantees.md).
    if jumped(scenario):
        return
    account = scenario.world.account
    # A script starts by its node's and the leader's clock (reference/guarantees.md).
    early = 3.5 if clocks_differ(scenario) else 1.0 if "chaos" in scenario.plan.faults else 0.3
    for witness in scenario.world.witnesses:
        run = account.seen.get(witness.key.run_id)
        if run is None or run.attempt != witness.key.attempt:
            continue
        if witness.began < seconds(run.due_at) - early:
            lead = seconds(run.due_at) - witness.began
            yield "early", f"began {lead:.2f} s before it was due: {told(witness)} {told(run)}"
        spec = account.definition_of(run)
        runs_all = run.trigger is Trigger.CATCH_UP and spec.misfire.policy == "run_all"
        in_turn = runs_all or run.was_held
        # A run waits for its turn and its locks without a limit (jobs/concurrency.md).
        is_prompt = is_tick(run) and run.attempt == 1 and not spec.locks and not in_turn
        if is_prompt and spec.overlap in ("skip", "allow"):
            late = witness.began - seconds(max(run.due_at, run.assigned_at or run.due_at))
            waited = seconds(run.assigned_at or run.due_at) - seconds(run.due_at)
            # A run that has followed an edit waited under its first window (reference/runs.md).
            first = account.first_definition_of(run).misfire
            window = max(spec.misfire.window_seconds, first.window_seconds, LATE_AFTER_SECONDS) + 10
            # A tick may be decided a little late and then get another node within its window.
            if late > window or waited > window + LATE_AFTER_SECONDS:
                yield (
                    "late",
                    f"began {late:.0f} s after it might, {waited:.0f} s waited with {spec.misfire}: {told(witness)} {told(run)}",
                )


def runs_do_not_overlap(scenario) -> Found:
    account = scenario.world.account
    of_job: dict[str, list[Witness]] = defaultdict(list)
    for witness in sorted(scenario.world.witnesses, key=lambda w: w.began):
        of_job[witness.job_id].append(witness)
    for witnesses in of_job.values():
        alive: list[Witness] = []
        for later in witnesses:
            alive = [w for w in alive if w.ended is None or w.ended > later.began]
            run = account.seen.get(later.key.run_id)
            if run is not None:
                spec = account.definition_of_attempt(run, later.key.attempt)
                for earlier in alive:
                    if spec.overlap != "allow" and _shares_lane(scenario, spec, earlier, later):
                        yield "overlap", f"{spec.overlap}: {told(earlier)} and {told(later)}"
            alive.append(later)


def _shares_lane(scenario, spec, earlier: Witness, later: Witness) -> bool:
    account = scenario.world.account
    run, other = account.seen[later.key.run_id], account.seen.get(earlier.key.run_id)
    if other is None or other.id == run.id:
        return False
    other_spec = account.definition_of_attempt(other, earlier.key.attempt)
    kinds = {(s.target.every_node, has_own_lanes(s.target)) for s in (spec, other_spec)}
    # A running run keeps the policy of its own version (jobs/editing.md).
    if other_spec.overlap == "allow" or len(kinds) > 1:
        return False
    per_node = has_own_lanes(spec.target)
    # The policy of an every-node job applies to each node (reference/gates.md).
    if per_node and other.target != run.target:
        return False
    # The policy does not apply to backfills (reference/gates.md).
    if Trigger.BACKFILL in (run.trigger, other.trigger):
        return False
    # The script of a lost run can overlap with a newer run until its node is back, or while it
    # is being killed (jobs/concurrency.md).
    is_back = later.began > scenario.healed_at + RECOVERY_SECONDS and other.kill is None
    return is_back or not was_lost(account, other)


def what_is_stopped_stays_stopped(scenario) -> Found:
    account = scenario.world.account
    for witness in scenario.world.witnesses:
        claimed = account.claimed_index.get(witness.key)
        run = account.seen.get(witness.key.run_id)
        if claimed is None or run is None:
            continue
        first = account.seen.get(run.flow, run)
        # A cluster pause (the empty job ID) does not stop the later steps of a backfill.
        scopes = (witness.job_id,) if first.trigger is Trigger.BACKFILL else (witness.job_id, "")
        for job_id in scopes:
            said = "resumed"
            for at, what in account.stopped.get(job_id, ()):
                if at <= claimed:
                    said = what
            # A pause does not stop manual runs and backfills (reference/gates.md).
            ghost = said == "deleted" or (said == "paused" and run.trigger not in _ASKED_FOR)
            if ghost:
                yield "ghost", f"claimed after its job was {said}: {told(witness)}"


def what_is_killed_ends(scenario) -> Found:
    world = scenario.world
    processes = by_run(scenario)
    for run_id_, asked in world.account.kills.items():
        run = world.account.seen[run_id_]
        grace = run.kill.grace_seconds if run.kill else 10
        for witness in processes.get(run_id_, ()):
            # A kill takes effect only when the node reconnects (reference/guarantees.md).
            if witness.node not in world.nodes:
                continue
            since = max(
                asked, witness.began, scenario.healed_at if asked < scenario.healed_at else 0
            )
            ended = witness.ended if witness.ended is not None else scenario.ends_at
            if ended > since + grace + 15:
                yield "unkilled", f"asked at {asked:.1f}: {told(witness)} {told(run)}"
    for witness in world.witnesses:
        run = world.account.seen.get(witness.key.run_id)
        if witness.ended is not None or run is None or witness.node not in world.nodes:
            continue
        is_current = run.attempt == witness.key.attempt and run.is_open
        # A lost run continues; `what_runs_is_followed` checks it (reference/guarantees.md).
        if not is_current and run.state is not RunState.LOST:
            since = max(scenario.healed_at, witness.began)
            if scenario.ends_at > since + 40:
                yield (
                    "unkilled",
                    f"nobody wants it any more and it runs: {told(witness)} {told(run)}",
                )


def what_was_acknowledged_is_there(scenario) -> Found:
    applied: dict[bytes, list] = defaultdict(list)
    for each in scenario.world.account.applied:
        applied[encode_command(each.command)].append(each)
    asked = Counter(encode_command(c.command) for c in scenario.users.calls if c.command)
    for call in scenario.users.calls:
        # Not observable: the log does not show which of two equal requests it has.
        if call.command is None or asked[encode_command(call.command)] > 1:
            continue
        copies = applied.get(encode_command(call.command), ())
        took_effect = [each for each in copies if each.outcome.refusal is None]
        if call.result == "ok" and not took_effect:
            yield "lost-ack", f"acknowledged and not there: {call}"
        if call.result == "fail" and took_effect:
            yield "lost-ack", f"said to have failed, and it took effect: {call}"


def all_copies_agree(scenario) -> Found:
    account = scenario.world.account
    # Not observable: the newest entries are still being replicated at the end.
    settled = scenario.ends_at - 5
    rows: dict[str, Run] = {}
    for each in account.applied:
        if each.time < settled:
            rows.update({row.id: row for row in each.outcome.rows})
    for node in scenario.world.nodes.values():
        if not node.is_up:
            yield "no-recovery", f"{node.name} is not up"
            continue
        member = node.member
        if account.index - member.applied_index > 20:
            yield "no-recovery", f"{node.name} is at {member.applied_index} of {account.index}"
        elif member.state.digest() != account.digest_at(member.applied_index):
            yield "diverged", f"{node.name} at {member.applied_index}"
        try:
            member.state.check()
        except AssertionError as error:
            yield "inconsistent", f"{node.name}: {error}"
        for row in rows.values():
            mine = node.run_history.get(row.id)
            if mine is None or (mine != row and account.rows[row.id][-1] != mine):
                yield "diverged", f"the ledger of {node.name} has {told(mine)}, not {told(row)}"


def scheduling_is_back(scenario) -> Found:
    if scenario.world.leader() is None:
        yield "no-recovery", "nobody leads"
    rows = scheduled_rows(scenario)
    processes = by_run(scenario)
    for (_job, tick), runs in rows.items():
        due = seconds(tick)
        since = scenario.healed_at + RECOVERY_SECONDS
        # Only times in a healthy cluster must be met; `reasons_are_true` checks the others.
        if not since < due < scenario.ends_at - QUIET_SECONDS:
            continue
        _, newest = max(by_time(scenario, runs).items())
        # Times that a wrong clock decided are undone (reference/guarantees.md).
        for run in newest if is_in_force(scenario, newest[0]) else ():
            wrong = _not_met(scenario, run, processes.get(run.id, []))
            if wrong and not _was_over(scenario, run, since):
                yield "no-recovery", f"{wrong}: {told(run)}"


def _was_over(scenario, run: Run, since: float) -> bool:
    """Whether a tick that is due after that time was at its end before it, by a clock that was ahead."""
    return any(it.row.id == run.id and it.time < since for it in scenario.world.account.verdicts)


def _not_met(scenario, run: Run, witnesses: list[Witness]) -> str:
    account = scenario.world.account
    spec = account.definition_of(run)
    if run.reason is Reason.CLUSTER_DELAY:
        return "" if _was_running_near(scenario, run) else "skipped while no script ran"
    if run.state is RunState.SKIPPED:
        # The job's settings cause these (reference/runs.md).
        return "" if run.reason in _BY_RULE else "skipped"
    if run.state is RunState.MISSED:
        # A run that waits too long for a full node is missed (jobs/concurrency.md).
        full = run.reason is Reason.NO_CAPACITY and is_limited(scenario)
        # So is one without a node (reference/runs.md) or allowed time (jobs/pausing.md).
        by_rule = _has_no_node(scenario, run) or _was_stopped_by_calendar(scenario, run)
        return "" if by_rule or full else "missed"
    if run.state is RunState.LOST:
        return "lost"
    queues = spec.overlap in ("queue_one", "queue_all", "replace")
    # A run may wait for its turn, a lock or room, but not once it has them (jobs/concurrency.md).
    may_queue = queues or run.is_deferred or spec.locks or is_limited(scenario)
    if (
        (may_queue and run.assigned_at != run.decided_at)
        or _has_no_node(scenario, run)
        # A claimed run fails if the clock is then set back far (reference/guarantees.md).
        or (run.reason is Reason.START_FAILED and jumped(scenario))
        # A hold and a kill are shown as such (reference/states.md).
        or _was_stopped_by_calendar(scenario, run)
        or run.kill is not None
    ):
        return ""
    if not witnesses:
        return "no process"
    late = witnesses[0].began - seconds(run.due_at if run.attempt == 1 else run.nominal_time)
    allowed = PROMPT_SECONDS + (spec.jitter_seconds if run.attempt > 1 else 0)
    return f"{late:.1f} s late" if late > allowed else ""


def _was_running_near(scenario, run: Run) -> bool:
    """Whether its job was busy. Runs that a fault has delayed can follow each other for minutes."""
    due = seconds(run.nominal_time)
    return any(
        it.began - PROMPT_SECONDS < due < (it.ended or scenario.ends_at) + PROMPT_SECONDS
        for it in scenario.world.witnesses
        if it.job_id == run.job_id and run.target in ("", it.node)
    )


def _was_stopped_by_calendar(scenario, run: Run) -> bool:
    """Whether it was held or ended while a calendar of its job could be the cause."""
    was_released = run.was_held and run.state is not RunState.MISSED
    is_stopped = run.reason is Reason.CALENDAR or was_released
    return is_stopped and any(
        job.spec.calendars
        for (job_id, _), job in scenario.world.account.definitions.items()
        if job_id == run.job_id
    )


def _has_no_node(scenario, run: Run) -> bool:
    """Whether no node matches the run's job, neither in the run's version nor after any edit."""
    account = scenario.world.account
    own = account.definitions[run.job_id, run.job_version]
    jobs = (own, account.state.jobs.get(run.job_id, own))
    return not any(matching(scenario, it.spec, run.target) for it in jobs)


def _may_lack_room(scenario) -> bool:
    runs = scenario.world.account.state.open_runs.values()
    return is_limited(scenario) and any(it.node for it in runs)


def nothing_is_forgotten(scenario) -> Found:
    world = scenario.world
    state = world.account.state
    alive = {w.key for w in world.witnesses if w.ended is None}
    # Not observable: newer runs are still in progress at the end.
    old = scenario.ends_at - 20
    for run in state.open_runs.values():
        if seconds(run.due_at) > old:
            continue
        spec = world.account.definition_of(run)
        claimed = world.account.claimed_at.get(key(run), scenario.ends_at)
        if run.state is RunState.RUNNING:
            ended = [w.ended for w in world.witnesses if w.key == key(run)]
            if key(run) not in alive and claimed < old and not (ended and ended[0] >= old):
                yield "no-recovery", f"open, and no process: {told(run)}"
        # It waits for a node until its window ends (operate/troubleshooting-jobs.md).
        elif _has_no_node(scenario, run):
            continue
        elif run.node and seconds(run.assigned_at) < old:
            # One that was taken for lost may have come back since, and holds its turn or its lock.
            if not any(other.reconnected for other in waits_for(scenario, run, spec)):
                yield "no-recovery", f"assigned and never claimed: {told(run)}"
        # It may wait for room, a lock or its turn (jobs/concurrency.md).
        elif run.is_queued and not _may_lack_room(scenario) and not waits_for(scenario, run, spec):
            yield "no-recovery", f"waits for nothing: {told(run)}"
