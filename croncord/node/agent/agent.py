"""Node agent: claims, starts, kills and reports the runs assigned to this node.

It watches only the local copy of the replicated state, and reconciles each attempt:

- Pending and assigned here: check its awaited files again, and claim it in a batch with others.
- Running but not tracked here: decide by its `AgentJournal` note. An attempt that was claimed
  together with its assignment has no note.
- Running because this node has reported it (`croncord.node.autonomous`): never start it.
- Claimed by another process: report it as lost, since that process may have started it.
- Running and tracked: supervise it, and kill it on request.
- Tracked but declared lost: report that it still runs, so that it counts as running again.
- Tracked but no longer assigned here: kill it.

The result of a claim proposal is ignored. A claim counts once the applied state shows it, even if
the proposal seemed to fail.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from croncord.clock import Clock
from croncord.domain.node_model import Node
from croncord.domain.runs import start_window
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.errors import Conflict, CronCordError, NotFound, StoreError
from croncord.node.agent.encrypted_outputs import audience
from croncord.node.agent.journal import AgentJournal, Note
from croncord.node.agent.result_queue import (
    DETAIL_CHARACTERS,
    ResultQueue,
    is_restarted_at_boot,
    result_of,
    unstarted,
    with_idle_line,
)
from croncord.node.agent.starter import AssignmentRevoked, Starter, was_claimed_on_assignment
from croncord.node.autonomous.local_jobs import LocalJobs
from croncord.node.autonomous.ports import LocalHost
from croncord.node.files.launch_check import LaunchCheck
from croncord.node.task_set import TaskSet
from croncord.protocol.file_checks import FileCheck
from croncord.protocol.ports import LaunchRequest, LogKey, ProcessEnd, Runner, SecretStores, Vault
from croncord.state.cluster.worker_orders import was_given_to_worker
from croncord.state.port import ReplicatedState
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.concurrency import running_beside
from croncord.state.runs.kills import ReportKill
from croncord.state.runs.reconnecting import ReconnectRuns, lost_attempt
from croncord.state.runs.results import RunResult

log = logging.getLogger(__name__)

CLAIM_AHEAD_SECONDS: Final = 2.0
"""A run is claimed at most this long before it is due. Until then it can be withdrawn."""
CLAIMS: Final = 500
"""Maximum number of claims per proposal."""
SUPERSEDED_GRACE_SECONDS: Final = 10
PRESSURE_LOOK_SECONDS: Final = 1.0
"""Recheck interval while the node is under resource pressure."""

LOOK_SECONDS: Final = 5.0
"""How often the clock is checked while runs are waiting to become due."""

SHORT_RUN_SECONDS: Final = 1.0
"""A stopping node waits this long for a script that has just started. Until its result is
committed, the job's next runs would wait for this node instead of starting on another."""

_RETRY_SECONDS = 0.5
_DRAIN_LOOK_SECONDS = 0.05


class Agent:
    """The agent of one node. It starts and stops the runner."""

    def __init__(
        self,
        *,
        name: str,
        replica: ReplicatedState,
        runner: Runner,
        clock: Clock,
        journal: AgentJournal,
        offset: Callable[[], int],
        pressure: Callable[[], str] = str,
        vault: Vault | None = None,
        stores: SecretStores | None = None,
        ended_run: Callable[[str], Run | None] = lambda _: None,
        instance: str = "",
        runs_jobs: bool = True,
        capabilities: Sequence[str] | None = None,
        check_files: FileCheck | None = None,
        skip_cause: Callable[[Run], str] = lambda _: "",
        local: LocalHost | None = None,
    ) -> None:
        """Create the agent.

        `offset` returns how many milliseconds this node's clock is ahead of the leader's.
        `pressure` describes any resource shortage that prevents new runs. `ended_run` looks up a
        record in the run history. `instance` identifies this process; see
        `croncord.node.host.instance`. Without `runs_jobs`, no script is started, not even for a run
        that was claimed for this node. While the node is registered with more than its
        `capabilities`, no run is claimed. `check_files` lists the files that runs have waited for.
        `skip_cause` returns why a claimed run must not start after all. Without `local`, the node
        ignores its delegations.
        """
        self._name = name
        self._instance = instance
        self._runs_jobs = runs_jobs
        self._capabilities = capabilities
        self._replica = replica
        self._runner = runner
        self._clock = clock
        self._journal = journal
        self._offset = offset
        self._vault = vault
        self._stores = stores
        self._pressure = pressure
        self._logged_pressure = ""
        self._results = ResultQueue(
            name=name,
            replica=replica,
            clock=clock,
            leader_now=self._leader_now,
            on_committed=self._forget,
        )
        self._starter = Starter(
            name=name,
            replica=replica,
            clock=clock,
            leader_now=self._leader_now,
            journal=journal,
            launch=self._launch,
            runner=runner,
            vault=vault,
            stores=stores,
            ended_run=ended_run,
            skip_cause=skip_cause,
            is_blocked=self._is_beside_local_run,
        )
        self._local: LocalJobs | None = None
        if local is not None:
            self._local = LocalJobs(
                local,
                name=name,
                instance=instance,
                replica=replica,
                clock=clock,
                leader_now=self._leader_now,
                is_current=self._is_current,
                take_over=self._take_over,
            )
        self._last_ended: dict[str, asyncio.Task[None]] = {}
        """By job ID, the newest reported attempt that had already ended, until its result is queued."""
        self._wakeup = asyncio.Event()
        self._background = TaskSet("the run agent")
        self._files = LaunchCheck(
            name=name,
            replica=replica,
            clock=clock,
            leader_now=self._leader_now,
            check=check_files,
            spawn=self._background.start,
            on_checked=self._wakeup.set,
        )
        self._tasks: dict[LogKey, asyncio.Task[None]] = {}
        """The attempts that this node tracks, until their results are committed."""
        self._launched: set[LogKey] = set()
        """Tracked attempts that were passed to the runner."""
        self._short_runs_end_at = 0.0
        self._starting: set[LogKey] = set()
        """Tracked attempts that the runner is preparing ahead and has not started yet."""
        self._ending: set[LogKey] = set()
        """Tracked attempts that are being killed."""
        self._terminated: set[LogKey] = set()
        """Attempts that were signaled because the node shuts down."""
        self._reported: set[LogKey] = set()
        """Attempts whose results are committed; kept while the state still shows them as
        running."""
        self._claiming: asyncio.Task[None] | None = None
        self._reconnecting: asyncio.Task[None] | None = None
        self._alarm: asyncio.Task[None] | None = None
        self._is_caught_up = False
        self._is_draining = False

    def is_caught_up(self) -> bool:
        """Check whether the leader may claim runs for this node.

        Until it has caught up, the node cannot distinguish such a run from one that it started
        before a reboot.
        """
        return self._takes_runs() and self._has_identity()

    def _takes_runs(self) -> bool:
        me = self._replica.state.nodes.get(self._name)
        own = self._capabilities
        # After a restart with fewer settings, the new registration moves runs to other nodes.
        is_outdated = me and own is not None and any(it not in own for it in me.capabilities)
        return self._is_caught_up and not self._is_draining and not is_outdated

    async def run(self) -> None:
        """Manage this node's runs until cancelled. Scripts keep running after that."""
        results = self._background.start(self._results.run())
        unsubscribe = self._replica.subscribe(self._on_applied)
        ignore_snapshots = self._replica.on_restored(self._on_restored)
        try:
            adopted = await self._runner.start()
            if self._stores is not None:
                await self._stores.start(adopted)
            for key in adopted:
                self._launched.add(key)
                self._start_task(key, self._follow(key))
            self._background.start(self._catch_up())
            loops = [self._keep_reconciling(), *([self._local.run()] if self._local else ())]
            await asyncio.gather(results, *map(self._background.start, loops))
        finally:
            unsubscribe()
            ignore_snapshots()
            tasks = {*self._tasks.values(), *self._background}
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self._runner.stop()
            if self._stores is not None:
                await self._stores.stop()

    async def _keep_reconciling(self) -> None:
        while True:
            self._wakeup.clear()
            self._reconcile()
            await self._wakeup.wait()

    def _on_restored(self) -> None:
        self._wakeup.set()
        self._on_applied()

    def _on_applied(self, *_: object) -> None:
        if self._local is not None:
            self._local.on_state_change()
        has_attempts = self._launched or self._reported or self._alarm
        if has_attempts or self._replica.state.load_of(self._name):
            self._wakeup.set()

    async def drain(self, *, timeout_seconds: float) -> None:
        """Stop claiming; wait until claimed runs have started and short ones are reported.

        Returns after the timeout in any case; the node handles the rest at its next start.
        """
        self.stop_claiming()
        give_up_at = self._clock.monotonic() + timeout_seconds
        while self._clock.monotonic() < give_up_at:
            is_starting = self._claiming is not None or self._tasks.keys() - self._launched
            is_launching = self._starting or (self._local and self._local.is_starting)
            may_end_soon = self._tasks and self._clock.monotonic() < self._short_runs_end_at
            if not (is_starting or is_launching or may_end_soon) and self._results.is_empty:
                return
            await self._clock.sleep(_DRAIN_LOOK_SECONDS)

    async def finish(self) -> None:
        """Stop claiming; wait until all runs have ended and their results are committed."""
        self.stop_claiming()
        while self.is_busy():
            await self._clock.sleep(_DRAIN_LOOK_SECONDS)

    def stop_claiming(self) -> None:
        self._is_draining = True
        if self._local is not None:
            self._local.stop_starting()

    def _unreported_scripts(self) -> set[LogKey]:
        return self._local.scripts() - self._tasks.keys() if self._local else set()

    def unfinished(self) -> int:
        """Return the number of attempts without a result. A claim in progress counts as one."""
        tracked = sum(not it.done() for it in self._tasks.values())
        return tracked + len(self._unreported_scripts()) + (self._claiming is not None)

    def unreported(self) -> int:
        """Return the number of attempts whose results are not committed."""
        return len(self._tasks)

    def has_unreported_times(self) -> bool:
        """Check whether the cluster has yet to confirm a time of an autonomous job."""
        return self._local is not None and self._local.has_entries

    def terminate(self, grace_seconds_max: int) -> None:
        """Terminate the launched scripts for a shutdown. Call it again for those that start later."""
        state = self._replica.state
        for key in (self._launched | self._unreported_scripts()) - self._terminated:
            self._terminated.add(key)
            run = state.run(key.run_id)
            job = run and state.job_version(run.job_id, run.job_version)
            own = job.spec.kill_grace_seconds if job else grace_seconds_max
            self._background.start(self._terminate(key, min(own, grace_seconds_max)))

    async def _terminate(self, key: LogKey, grace_seconds: int) -> None:
        # A run that is already being killed keeps that reason.
        end = self._runner.kill if key in self._ending else self._runner.terminate
        with suppress(NotFound):  # it ended and its result was committed meanwhile
            await end(key, grace_seconds=grace_seconds)

    def is_busy(self) -> bool:
        """Check whether any run is claimed, running or unreported, or that is not yet known."""
        if not self._is_caught_up or self._claiming is not None or self._tasks:
            return True
        if self.has_unreported_times():
            return True
        is_claimed = any(run.state is not RunState.PENDING for run in self._mine().values())
        return is_claimed or not self._results.is_empty

    def _leader_now(self) -> datetime:
        return self._clock.now() - self._ahead()

    def _ahead(self) -> timedelta:
        return timedelta(milliseconds=self._offset())

    async def _catch_up(self) -> None:
        """Wait until the local state includes everything committed so far.

        Until then it may be stale, so nothing is started. Kill requests are still carried out,
        because they are never withdrawn.
        """
        while True:
            try:
                await self._replica.barrier()
            except CronCordError as error:
                log.info("not accepting runs until this node has caught up with a leader")
                log.debug("cannot catch up yet: %s", error)
                await self._clock.sleep(_RETRY_SECONDS)
            else:
                break
        # After a disk rollback, notes may show runs as unstarted that have started since.
        is_trusted = not self._replica.status().rolled_back
        current = set(self._mine()) if is_trusted else set()
        await self._journal.forget(set(self._journal.keys()) - current - self._tasks.keys())
        if not (is_trusted and self._journal.is_whole):
            await self._note_unknown()
        self._is_caught_up = True
        self._on_restored()

    async def _note_unknown(self) -> None:
        """Mark the runs that may have started without a trace on this disk as `unknown`."""
        while True:
            unknown = {
                key
                for key, run in self._mine().items()
                if run.state is not RunState.PENDING
                # A run claimed with its assignment may have started despite a `claiming` note.
                and (self._journal.note(key) is None or was_claimed_on_assignment(run))
            } - self._tasks.keys()
            try:
                await self._journal.make_whole(sorted(unknown))
            except StoreError as error:
                log.warning("not accepting runs yet: %s %s", error.message, error.hint)
                await self._clock.sleep(_RETRY_SECONDS)
            else:
                return

    def _is_current(self) -> bool:
        """Check that the state shows this node's delegations, which it gets back when it joins."""
        me = self._replica.state.nodes.get(self._name)
        has_joined = me is not None and not me.joining
        return self._is_caught_up and has_joined and self._has_identity()

    def _has_identity(self) -> bool:
        """Check that this process, not another with the same name, may start the node's runs."""
        me = self._replica.state.nodes.get(self._name)
        return me is None or me.instance in ("", self._instance)

    def _mine(self) -> dict[LogKey, Run]:
        runs = self._replica.state.runs_of_node(self._name)
        return {LogKey(run.id, run.attempt): run for run in runs}

    # Reconciling the replicated state with the tracked attempts

    def _reconcile(self) -> None:
        mine = self._mine()
        self._reported &= mine.keys()
        pending: dict[LogKey, Run] = {}
        for key, run in mine.items():
            if run.state is RunState.PENDING:
                pending[key] = run
            elif key not in self._tasks and key not in self._reported:
                self._track(key, run)
            elif run.kill is not None and key in self._launched:
                is_reported = run.kill.signalled_at is not None
                self._end(key, run.kill.grace_seconds, report=not is_reported)
        lost = self._review_unassigned(self._launched - mine.keys())
        if not self._has_identity():
            return
        if lost:  # until they are reconnected, a conflicting run could start
            self._reconnect(lost)
        else:
            self._claim_due(pending)

    def _track(self, key: LogKey, run: Run) -> None:
        """Create the task for a claimed attempt, unless the state may be stale."""
        if not self._is_caught_up or not self._has_identity():
            return
        was_started_here = self._take_over(key)  # by an autonomous job, before the cluster knew
        if not was_started_here:
            self._start_task(key, self._start_and_follow(key, run.claimed_by))

    def _review_unassigned(self, keys: set[LogKey]) -> list[LogKey]:
        """Kill the unwanted ones of these attempts; return those marked lost that still run."""
        lost: list[LogKey] = []
        for key in keys:
            if self._is_lost_and_runs(key):
                lost.append(key)
            elif self._is_unwanted(key):
                row = self._replica.state.run(key.run_id)
                kill = None if row is None else row.kill
                grace_seconds = SUPERSEDED_GRACE_SECONDS if kill is None else kill.grace_seconds
                self._end(key, grace_seconds, report=False)
        return lost

    def _is_held(self, run: Run) -> bool:
        """Check whether a reconnected lost run blocks this one, by concurrency policy or lock."""
        state = self._replica.state
        is_blocked = running_beside(state, run) or state.lock_blocker(run.id, run.locks)
        return bool(is_blocked) or self._is_beside_local_run(run)

    def _is_beside_local_run(self, run: Run) -> bool:
        return self._local is not None and self._local.blocks(run)

    def _has_late_result(self, run: Run) -> bool:
        """Check whether the previous attempt has ended here unreported. A claim would void it."""
        key = LogKey(run.id, run.attempt - 1)
        return key in self._launched and not self._runner.is_alive(key)

    def _is_lost_and_runs(self, key: LogKey) -> bool:
        """Check whether an attempt that is marked as lost still runs here and may continue."""
        state = self._replica.state
        run = lost_attempt(state, self._name, key.run_id, key.attempt)
        return run is not None and run.kill is None and self._runner.is_alive(key)

    def _reconnect(self, keys: Sequence[LogKey]) -> None:
        me = self._replica.state.nodes.get(self._name)
        # A leader that has not heard from this node would mark them as lost again.
        if me is not None and me.up and self._reconnecting is None:
            self._reconnecting = self._background.start(self._propose_reconnect(keys[:CLAIMS]))

    async def _propose_reconnect(self, keys: Sequence[LogKey]) -> None:
        log.info("%d runs that were marked as lost are still running on this node", len(keys))
        command = ReconnectRuns(
            at=self._leader_now(), by=f"node:{self._name}", node=self._name, claims=_claims(keys)
        )
        try:
            await self._replica.propose(command)
        except CronCordError as error:
            log.warning(
                "some runs that were marked as lost are still running, but this node could not notify the cluster: %s",
                error,
            )
            await self._clock.sleep(_RETRY_SECONDS)
        finally:
            self._reconnecting = None
            self._wakeup.set()

    def _claim_due(self, pending: dict[LogKey, Run]) -> None:
        """Claim the pending runs whose time has come, and set an alarm for the next one."""
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        if not pending:
            return
        now = self._leader_now()
        me = self._replica.state.nodes.get(self._name)
        due: list[Run] = []
        waits: list[float] = []
        for run in pending.values():
            seconds = (run.due_at - now).total_seconds() - self._seconds_ahead(run, me)
            if seconds > 0:
                waits.append(seconds)
            elif self._may_claim(run, me, now):
                due.append(run)
        if due and self._check_pressure():
            waits.append(PRESSURE_LOOK_SECONDS)
        elif self._takes_runs() and self._claiming is None:
            self._start_claim(self._files.passed(due))
        if waits:
            # Sleep in short steps: the clock may be corrected or the host suspended.
            self._alarm = self._background.start(self._wake_in(min(*waits, LOOK_SECONDS)))

    def _seconds_ahead(self, run: Run, me: Node | None) -> float:
        """Return how long before its time a run is claimed."""
        if me is not None and me.ephemeral_seconds:
            return 0.0  # an ephemeral worker may vanish at any time, and lose its claimed runs
        if self._files.applies_to(run):
            return 0.0  # an awaited file could change between an early claim and the start
        return CLAIM_AHEAD_SECONDS

    def _may_claim(self, run: Run, me: Node | None, now: datetime) -> bool:
        if self._is_too_late(run, now) or self._is_held(run) or self._has_late_result(run):
            return False
        # The leader assigns a run again if this member got it while it was still a worker.
        return me is None or not was_given_to_worker(run, me)

    def _start_claim(self, runs: Sequence[Run]) -> None:
        if runs:
            keys = [LogKey(run.id, run.attempt) for run in runs[:CLAIMS]]
            self._claiming = self._background.start(self._claim(keys))

    def _check_pressure(self) -> str:
        shortage = self._pressure()
        if shortage != self._logged_pressure:
            self._logged_pressure = shortage
            log.warning("this node is %s", shortage or "accepting new runs again")
        return shortage

    def _is_too_late(self, run: Run, now: datetime) -> bool:
        """Check whether the run's start window has passed. The leader records that."""
        job = self._replica.state.job_version(run.job_id, run.job_version)
        return job is not None and start_window.has_passed(run, job.spec.misfire, now)

    def _is_unwanted(self, key: LogKey) -> bool:
        """Check whether to kill an attempt that is no longer assigned to this node."""
        run = self._replica.state.run(key.run_id)
        if run is None:  # not lost, or its record can no longer be corrected
            return self._is_caught_up and not (self._local and self._local.has_attempt(key))
        # A lost run may finish, unless a kill was requested.
        is_over = not run.is_open and (run.state is not RunState.LOST or run.kill is not None)
        return run.attempt > key.attempt or is_over

    async def _wake_in(self, seconds: float) -> None:
        await self._clock.sleep(seconds)
        self._wakeup.set()

    async def _claim(self, keys: Sequence[LogKey]) -> None:
        command = ClaimRuns(
            at=self._leader_now(),
            by=f"node:{self._name}",
            node=self._name,
            claims=_claims(keys),
        )
        try:
            await self._note_claims(keys)
            await self._replica.propose(command)
        except CronCordError as error:
            log.warning("could not accept %d runs assigned to this node: %s", len(keys), error)
            await self._clock.sleep(_RETRY_SECONDS)
        else:
            refused = set(keys) - self._mine().keys()
            await self._journal.forget(refused)
        finally:
            self._claiming = None
            self._wakeup.set()

    async def _note_claims(self, keys: Sequence[LogKey]) -> None:
        """Journal the claims. A run that starts at once gets its `starting` note directly."""
        # After a disk rollback, `starting` is not trusted; see `_is_surely_unstarted`.
        mine = {} if self._replica.status().rolled_back else self._mine()
        at_once = {key for key in keys if self._starter.starts_at_once(mine.get(key))}
        notes = {Note.STARTING: at_once, Note.CLAIMING: set(keys) - at_once}
        await asyncio.gather(
            *(self._journal.write(note, sorted(noted)) for note, noted in notes.items() if noted)
        )

    # Single attempts

    def _start_task(self, key: LogKey, attempt: Coroutine[Any, Any, RunResult]) -> None:
        self._tasks[key] = asyncio.create_task(self._run_attempt(key, attempt))

    async def _run_attempt(self, key: LogKey, attempt: Coroutine[Any, Any, RunResult]) -> None:
        try:
            result = await attempt
        except asyncio.CancelledError:
            if key not in self._launched:  # a launched script outlives the daemon
                self._release_secrets(key)
            raise
        except AssignmentRevoked:
            self._release_secrets(key)
            self._drop(key)
            await self._journal.forget([key])
            return
        # The outcome is unknown after any error, but the run must not stay active forever.
        except Exception as error:
            log.exception("cannot track attempt %d of run %s", key.attempt, key.run_id)
            detail = f"the node could not track the run: {error!r}"
            result = self._lost(key, detail)
        if loss := self._release_secrets(key):
            detail = "; ".join(filter(None, (result.detail, loss)))
            result = msgspec.structs.replace(result, detail=detail[:DETAIL_CHARACTERS])
        self._results.submit(result)

    def _release_secrets(self, key: LogKey) -> str:
        return "" if self._stores is None else self._stores.release(key)

    def _take_over(self, key: LogKey) -> bool:
        """Track an attempt that this node started itself, if the cluster has it without a result."""
        if key in self._tasks or key in self._reported:
            return True
        state = self._replica.state
        run = state.open_runs.get(key.run_id) or state.lost.get(key.run_id)
        if run is None or (run.node, run.attempt) != (self._name, 1):
            return False
        # After a reclaim, the leader can give this node a time that it has already started.
        is_repeated = run.claimed_at and self._local and self._local.has_attempt(key)
        if not (run.delegated_to or is_repeated):
            return False
        self._launched.add(key)
        if self._runner.is_alive(key):
            self._start_task(key, self._collect(key, None))
        else:
            self._last_ended = {job: it for job, it in self._last_ended.items() if not it.done()}
            self._start_task(key, self._collect(key, self._last_ended.get(run.job_id)))
            self._last_ended[run.job_id] = self._tasks[key]
        self._wakeup.set()
        return True

    async def _collect(self, key: LogKey, earlier: asyncio.Task[None] | None) -> RunResult:
        try:
            result = await self._follow(key)
        except NotFound:
            result = self._lost(key, "the node restarted while the run was starting or running")
        if earlier is not None:  # a backlog's results are committed oldest first
            await asyncio.wait([earlier])
        return result

    async def _start_and_follow(self, key: LogKey, claimed_by: str) -> RunResult:
        """Run a claimed attempt. If its script may have started before a restart, it is lost."""
        note = self._journal.note(key)
        if note is Note.STARTING and not self._is_surely_unstarted(key):
            return self._lost(key, "the node restarted while the run was starting or running")
        if note is Note.UNKNOWN:
            return self._lost(
                key,
                "cannot determine whether the script ran: the host rebooted or the node lost its record of started runs",
            )
        if claimed_by not in ("", self._instance):
            return self._lost(
                key,
                "cannot determine whether the script ran: the run was accepted before a reboot, "
                "or by a copy of this node",
            )
        if not self._runs_jobs:
            detail = f"{self._name} is configured to run no jobs (run_jobs = false)"
            return unstarted(key, RunState.FAILED, Reason.START_FAILED, self._leader_now(), detail)
        if not_started := await self._starter.start(key):
            return not_started
        return await self._follow(key)

    def _is_surely_unstarted(self, key: LogKey) -> bool:
        """Check whether a script unknown to the runner is certain never to have started.

        The runner finds every started script, unless the host rebooted or its disk was rolled back.
        """
        return self._journal.is_of_this_boot(key) and not self._replica.status().rolled_back

    async def _launch(self, request: LaunchRequest) -> None:
        self._launched.add(request.key)
        self._starting.add(request.key)
        try:
            await self._runner.launch(request)
        finally:
            self._starting.discard(request.key)
        self._short_runs_end_at = self._clock.monotonic() + SHORT_RUN_SECONDS
        run = self._replica.state.open_runs.get(request.key.run_id)
        if run is None or run.attempt != request.key.attempt:  # it may have been marked as lost
            self._wakeup.set()

    async def _follow(self, key: LogKey) -> RunResult:
        """Wait until the attempt has ended, and return its result."""
        end = await self._runner.wait(key)
        state = self._replica.state
        run = state.open_runs.get(key.run_id)
        result = result_of(
            end,
            ahead=self._clock_offset(end, run),
            vault=self._vault,
            sealed_for=audience(state, state.run(key.run_id)),
            restarts=is_restarted_at_boot(state, run),
        )
        return with_idle_line(state, result)

    def _clock_offset(self, end: ProcessEnd, run: Run | None) -> timedelta:
        """Return what to subtract from the attempt's times to get those of the leader's clock."""
        # A finish time in the future means that this host's clock was set back during the run.
        offset = self._ahead() + max(timedelta(), end.finished_at - self._clock.now())
        if run is None or end.started_at is None:
            return offset
        # The offset can be a few milliseconds off. A run due at 02:00 must not show 01:59:59.998.
        return min(offset, end.started_at - run.due_at)

    def _lost(self, key: LogKey, detail: str) -> RunResult:
        return unstarted(key, RunState.LOST, Reason.NODE_RESTARTED, self._leader_now(), detail)

    def _end(self, key: LogKey, grace_seconds: int, *, report: bool) -> None:
        if key not in self._ending:
            self._ending.add(key)
            self._background.start(self._kill(key, grace_seconds, report=report))

    async def _kill(self, key: LogKey, grace_seconds: int, *, report: bool) -> None:
        try:
            await self._runner.kill(key, grace_seconds=grace_seconds)
        except NotFound:  # it ended and its result was committed meanwhile
            return
        except OSError as error:
            log.warning("could not kill run %s: %s", key.run_id, error)
            await self._clock.sleep(_RETRY_SECONDS)
            self._ending.discard(key)
            self._wakeup.set()
            return
        command = ReportKill(
            at=self._leader_now(),
            by=f"node:{self._name}",
            node=self._name,
            run_id=key.run_id,
            attempt=key.attempt,
            signalled_at=self._leader_now(),
        )
        while report and key in self._mine():
            try:
                await self._replica.propose(command)
            except CronCordError as error:
                log.warning(
                    "run %s was killed; cannot notify the cluster yet: %s", key.run_id, error
                )
                await self._clock.sleep(_RETRY_SECONDS)
            else:
                return

    async def _forget(self, results: Sequence[RunResult]) -> None:
        keys = [LogKey(result.run_id, result.attempt) for result in results]
        for key in keys:
            self._reported.add(key)
            self._drop(key)
        try:
            await self._runner.forget(*keys)
        except (Conflict, OSError) as error:  # the next start adopts them
            log.warning("cannot clean up the directories of finished runs: %s", error)
        await self._journal.forget(keys)
        self._wakeup.set()

    def _drop(self, key: LogKey) -> None:
        self._tasks.pop(key, None)
        self._launched.discard(key)
        self._ending.discard(key)


def _claims(keys: Sequence[LogKey]) -> tuple[Claim, ...]:
    return tuple(Claim(run_id=key.run_id, attempt=key.attempt) for key in keys)
