"""Planted bugs in the rules between jobs: locks, dependents, calendars, backfills, limits, the ledger."""

import asyncio

from msgspec import structs

from croncord.domain.runs.lifecycle import RunState
from croncord.logs.history.run_sync import RunHistorySync
from croncord.node.agent import agent
from croncord.scheduler import lock_queue, ticks
from croncord.scheduler.pending import concurrency
from croncord.state.cluster import nodes
from croncord.state.runs import endings, results, retries, scheduling
from croncord.state.runs.manual import TriggerRun
from croncord.state.state import ClusterState
from croncord.state.workflows import dependents
from tests.simulation.cluster.bugs import Patch, bug, handle
from tests.simulation.cluster.machine import SimulatedJournal
from tests.simulation.cluster.raft import Member


@bug("lock")
def locks_are_taken_unseen(patch: Patch) -> None:
    """A run starts whoever holds its lock."""
    patch(lock_queue.LockQueue, "blocker", lambda *_arguments: "")
    patch(ClusterState, "lock_blocker", lambda *_arguments: "")


@bug("lock")
def locks_are_let_go_with_the_leader(patch: Patch) -> None:
    """Only what this leader gave out is known to be held."""

    def forgetful(self, run_id, locks, granted=None):
        state = self

        def is_mine(holder) -> bool:
            run = state.open_runs.get(holder)
            return run is None or run.assigned_term == state.term

        for name, places in map(lock_queue.parse_lock, locks):
            held = {**state._open.held.get(name, {}), **(granted or {}).get(name, {})}
            held = {holder: count for holder, count in held.items() if is_mine(holder)}
            held.pop(run_id, None)
            if len(held) >= min([places, *held.values()]):
                return f"{name} is held"
        return ""

    patch(ClusterState, "lock_blocker", forgetful)


@bug("unexplained")
def dependents_of_a_lost_run_are_forgotten(patch: Patch) -> None:
    """What a leader declares ends nothing for those that run after."""
    rows_after = dependents.rows_after

    def deaf(state, ended, command):
        return () if ended.state is RunState.LOST else rows_after(state, ended, command)

    patch(endings, "rows_after", deaf)


@bug("after", "unexplained")
def success_is_taken_for_always(patch: Patch) -> None:
    """Jobs that wait for a success run after a failure too."""
    result_of = dependents.downstream_result

    def lenient(run):
        return "success" if run.state is RunState.FAILED else result_of(run)

    patch(dependents, "downstream_result", lenient)


@bug("double", "extra", "inconsistent")
def a_late_truth_starts_dependents_again(patch: Patch) -> None:
    """The result of a lost run counts as another end."""

    def eager(state, row, command, **options):
        state.lost.pop(row.id, None)
        return end_run(state, structs.replace(row, reconnected=None), command, **options)

    end_run = endings.end_run
    patch(results, "end_run", eager)


@bug("calendar")
def calendars_are_not_asked_after_an_outage(patch: Patch) -> None:
    """What is caught up runs whatever its calendars say."""
    patch(ticks.Timetable, "allows", lambda _self, _tick: True)
    decide = ticks._JobTicks._decide_tick

    def hasty(self, tick, launched):
        job = self._job
        if self._lateness.is_late(tick):
            self._job = structs.replace(job, spec=structs.replace(job.spec, calendars=()))
        yield from decide(self, tick, launched)
        self._job = job

    patch(ticks._JobTicks, "_decide_tick", hasty)


@bug("backfill", "room")
def backfills_know_no_limit(patch: Patch) -> None:
    """All of a backfill runs at once."""
    patch(concurrency.BackfillTurns, "has_turn", lambda *_arguments: True)
    patch(scheduling, "_has_turn", lambda *_arguments: True)


@bug("double")
def an_idempotency_key_is_forgotten(patch: Patch) -> None:
    """A repeated request for a run is another run."""

    def forgetful(state, command):
        state.keys.pop(f"{command.job_id}/{command.idempotency_key}", None)
        return command.apply(state)

    handle(patch, TriggerRun, forgetful)


@bug("room")
def a_plan_does_not_see_its_own_orders(patch: Patch) -> None:
    """Two assignments under way fill one place. Ours once: seeds 159, 181."""
    patch(ClusterState, "has_room", lambda *_arguments: True)


@bug("runaway")
def what_a_leader_declares_is_no_failure(patch: Patch) -> None:
    """A job whose runs get lost is never paused."""
    count_result = endings.count_result

    def lenient(state, job, run, *, counts_failure):
        is_counted = counts_failure and run.state is not RunState.LOST
        return count_result(state, job, run, counts_failure=is_counted)

    patch(endings, "count_result", lenient)


@bug("ghost")
def retries_go_on_in_a_pause(patch: Patch) -> None:
    """Who failed during a pause is tried again. Ours once: seeds 0, 17, 108."""
    patch(retries, "pause_of", lambda *_arguments: None)


@bug("pace")
def caught_up_all_at_once(patch: Patch) -> None:
    """`per_minute` is not looked at."""
    patch(ticks, "starts", lambda _misfire, lateness, _runs: iter(lambda: lateness.now, None))


@bug("diverged")
def a_run_history_is_never_filled(patch: Patch) -> None:
    """Who has a gap keeps it."""

    async def idle(_self) -> None:
        await asyncio.sleep(1e9)

    patch(RunHistorySync, "run", idle)


@bug("double")
def notes_of_an_old_disk_are_believed(patch: Patch) -> None:
    """A machine that was restored from a snapshot goes on where that was taken."""
    status = Member.status
    patch(Member, "status", lambda self: structs.replace(status(self), rolled_back=False))


@bug("double")
def what_left_no_trace_before_a_power_cut_never_began(patch: Patch) -> None:
    """A run that started without a note, and whose directory was not on the disk yet, starts again."""
    patch(SimulatedJournal, "is_whole", True)


@bug("unkilled")
def what_is_out_of_sight_goes_on(patch: Patch) -> None:
    """A process whose row the state has let go of is left alone. Ours once: seed 190."""
    is_unwanted = agent.Agent._is_unwanted

    def trusting(self, key) -> bool:
        known = self._replica.state.run(key.run_id) is not None
        return known and is_unwanted(self, key)

    patch(agent.Agent, "_is_unwanted", trusting)


@bug("unexplained")
def a_node_that_joins_gets_no_row(patch: Patch) -> None:
    """`on_join` is not looked at."""
    patch(nodes, "_run_on_join", lambda *_arguments: [])


@bug("unexplained")
def a_machine_that_starts_anew_gets_no_row(patch: Patch) -> None:
    """`on_boot` is not looked at."""
    run_once = nodes._run_once

    def forgetful(state, node, command, why, jobs):
        return [] if why == "boot" else run_once(state, node, command, why, jobs)

    patch(nodes, "_run_once", forgetful)


@bug("overlap", "unfollowed")
def who_comes_back_late_is_not_heard(patch: Patch) -> None:
    """A node says nothing of scripts that were taken for lost. Ours once: no kill, a second copy."""
    patch(agent.Agent, "_is_lost_and_runs", lambda *_arguments: False)
