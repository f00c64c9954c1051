"""Starts a claimed run: waits until it is nearly due, rechecks it, journals it, launches it.

A run is due only when both the leader's clock and the local clock have reached its time, so that a
script that reads the date at midnight never sees the previous day.
"""

from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.domain.feature_level import Rule
from croncord.domain.jobs.credentials import credentials_in_job, credentials_in_run
from croncord.domain.jobs.imported_lines import crontab_line
from croncord.domain.jobs.unsafe_variables import editors_variables
from croncord.domain.model import Job, JobSpec
from croncord.domain.repository_webhook import EVENT_VARIABLES
from croncord.domain.runs import start_window
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError, StoreError
from croncord.node.agent.inputs import Inputs, InputSource, NotStarted, attempt_environment
from croncord.node.agent.journal import AgentJournal, Note
from croncord.node.agent.result_queue import unstarted
from croncord.node.pace import FifoThrottle
from croncord.protocol.ports import LaunchRequest, LogKey, Runner, SecretStores, Vault
from croncord.state.cluster.job_users import launch_level
from croncord.state.port import ReplicatedState
from croncord.state.runs.results import RunResult
from croncord.text.credential_masking import bounded
from croncord.text.credentials import Credential

LATE_SECONDS: Final = 5.0
"""A start that is later than this, e.g. after a suspend or restart, is first confirmed with the
cluster."""
HEAD_START_SECONDS: Final = 0.4
"""Lead time for journaling a start and creating its shim, which then waits for the start time."""
BURST_HEAD_START_SECONDS: Final = 2.0
"""Lead time for a run in a burst, here or on nodes that may share this host. In effect, it is
prepared as soon as it is claimed."""
ASSIGNED_EARLY_SECONDS: Final = 1.5
"""A run assigned earlier than this is part of a burst, because the leader assigns those sooner."""
SET_BACK_SECONDS: Final = 10.0
"""Runs are claimed two seconds ahead, so a longer wait than this means a clock was set back."""

_POLL_SECONDS = 1.0
_RETRY_SECONDS = 0.5


class AssignmentRevoked(Exception):
    """The run is no longer assigned to this node."""


class Starter:
    """Starts runs that this node has claimed."""

    def __init__(
        self,
        *,
        name: str,
        replica: ReplicatedState,
        clock: Clock,
        leader_now: Callable[[], datetime],
        journal: AgentJournal,
        launch: Callable[[LaunchRequest], Awaitable[None]],
        runner: Runner,
        vault: Vault | None = None,
        stores: SecretStores | None = None,
        ended_run: Callable[[str], Run | None] = lambda _: None,
        skip_cause: Callable[[Run], str],
        is_blocked: Callable[[Run], bool],
    ) -> None:
        """Create the starter.

        `clock` is the host's clock, and `leader_now` returns the leader's time. `ended_run` looks
        up a run record that is no longer in the replicated state.
        """
        self._name = name
        self._replica = replica
        self._clock = clock
        self._leader_now = leader_now
        self._journal = journal
        self._launch = launch
        self._skip_cause = skip_cause
        self._is_blocked = is_blocked
        self._inputs = InputSource(
            replica=replica,
            runner=runner,
            clock=clock,
            vault=vault,
            stores=stores,
            ended_run=ended_run,
            is_killed=lambda key: self._current(key).kill is not None,
        )
        self._pace = FifoThrottle()

    def starts_at_once(self, run: Run | None) -> bool:
        """Check whether the run can start as soon as it is claimed."""
        if run is None or run.upstream or run.joined or run.given is not None:
            return False
        return max(self._early_seconds(run)) <= 0 and not self._inputs.has_external_secrets(run)

    async def start(self, key: LogKey) -> RunResult | None:
        """Launch the run and return None, or return its result if it cannot start.

        Raises AssignmentRevoked.
        """
        try:
            return await self._start(key)
        except NotStarted as outcome:
            return self._ended(key, RunState.FAILED, Reason.START_FAILED, str(outcome))

    async def _start(self, key: LogKey) -> RunResult | None:
        await self._pace.turn()
        run = await self._wait_until_due(key)
        job = self._replica.state.job_version(run.job_id, run.job_version)
        if job is None:
            raise NotStarted("the job definition no longer exists")
        if detail := self._skip_cause(run):
            return self._ended(key, RunState.KILLED, Reason.PAUSED, detail)
        job = _with_trusted_tags(job)
        if run.kill is None and start_window.has_passed(run, job.spec.misfire, self._leader_now()):
            # After a restart or a suspend. The run is claimed, so it can no longer be `missed`.
            detail = (
                "the node accepted the run but did not start it by the latest allowed start time "
                "(see misfire.window_seconds)"
            )
            return self._ended(key, RunState.LOST, Reason.NODE_RESTARTED, detail)
        inputs = Inputs()
        try:
            if run.kill is None:
                await self._inputs.gather(run, job.spec, inputs)
            if inputs.external_secrets:
                await self._recheck_after_read(key, job, inputs)
            return await self._start_with(key, job, inputs)
        finally:
            inputs.discard()

    async def _recheck_after_read(self, key: LogKey, job: Job, inputs: Inputs) -> None:
        """Confirm a start that a slow store has made late. Raises NotStarted."""
        run = await self._wait_until_due(key)
        if run.kill is None and start_window.has_passed(run, job.spec.misfire, self._leader_now()):
            raise NotStarted(
                "the latest allowed start time passed while the node read the external secrets "
                f"({', '.join(inputs.external_secrets)}). Check the store, or raise "
                "misfire.window_seconds."
            )

    async def _start_with(self, key: LogKey, job: Job, inputs: Inputs) -> RunResult | None:
        run = self._current(key)
        note = self._journal.note(key)
        needs_no_note = note is Note.STARTING or (note is None and was_claimed_on_assignment(run))
        if run.kill is None and not needs_no_note:
            try:
                await self._journal.write(Note.STARTING, [key])
            except StoreError as error:
                raise NotStarted(error.message) from error
            run = self._current(key)
        while run.kill is None and self._is_blocked(run):  # by a run that started since the claim
            await self._clock.sleep(_RETRY_SECONDS)
            run = self._current(key)
        if run.kill is not None:
            detail = "the run was killed before the script started"
            return self._ended(key, RunState.KILLED, run.kill.reason, detail)
        request = msgspec.structs.replace(
            launch_request(
                launch_level(self._replica.state, self._name), run, job, self._name, inputs
            ),
            secrets=self._inputs.secrets(run, job.spec, inputs),
            not_before=self._instant_of(run),
        )
        await self._launch(request)
        return None

    def _instant_of(self, run: Run) -> float:
        """Return the earliest start time, on this host's monotonic clock."""
        # Read the clocks in this order, so that preemption in between delays the start instead of
        # advancing it.
        early_seconds = max(0.0, *self._early_seconds(run))
        return self._clock.monotonic() + early_seconds

    def _early_seconds(self, run: Run) -> tuple[float, float]:
        """Return the seconds until the run is due, by the leader's and by the local clock."""
        by_leader = (run.due_at - self._leader_now()).total_seconds()
        return by_leader, (run.due_at - self._clock.now()).total_seconds()

    async def _wait_until_due(self, key: LogKey) -> Run:
        """Wait until just before the start time or until a kill request, and return the run.

        Raises NotStarted.
        """
        is_confirmed = False
        while True:
            run = self._current(key)
            if run.kill is not None:
                return run
            by_leader, by_machine = self._early_seconds(run)
            if by_leader > SET_BACK_SECONDS:
                raise NotStarted("the clock was set back after the run was assigned to this node")
            if by_machine > SET_BACK_SECONDS and by_leader < -SET_BACK_SECONDS:
                behind_seconds = by_machine - by_leader
                raise NotStarted(f"the node's clock is {behind_seconds:.0f} s behind the leader's")
            # Round to milliseconds, because the clocks are too coarse for shorter sleeps.
            wait_seconds = round(max(by_leader, by_machine) - head_start_seconds(run), 3)
            if wait_seconds > 0:
                # Sleep in short steps, because the clock or its offset may be corrected meanwhile.
                await self._clock.sleep(min(wait_seconds, _POLL_SECONDS))
            elif not is_confirmed and _lateness_seconds(run, by_leader) > LATE_SECONDS:
                is_confirmed = await self._catch_up()
            else:
                return run

    async def _catch_up(self) -> bool:
        """Catch up with the replicated state, and return whether that succeeded."""
        try:
            await self._replica.barrier()
        except CronCordError:  # no quorum, and a start this late needs confirmation
            await self._clock.sleep(_RETRY_SECONDS)
            return False
        return True

    def _current(self, key: LogKey) -> Run:
        run = self._replica.state.open_runs.get(key.run_id)
        if run is None or run.node != self._name or run.attempt != key.attempt:
            raise AssignmentRevoked
        return run

    def _ended(self, key: LogKey, state: RunState, reason: Reason, detail: str) -> RunResult:
        return unstarted(key, state, reason, self._leader_now(), detail)


def _with_trusted_tags(job: Job) -> Job:
    """Return the job with only the tags that grant access to secrets."""
    spec = msgspec.structs.replace(job.spec, tags=job.trusted_tags)
    return msgspec.structs.replace(job, spec=spec)


def _lateness_seconds(run: Run, early_seconds: float) -> float:
    """Return how late the start is, counted from the due time or the claim, if that is later."""
    claimed_late = (run.claimed_at or run.due_at) - run.due_at
    return -early_seconds - max(0.0, claimed_late.total_seconds())


def was_claimed_on_assignment(run: Run) -> bool:
    """Check whether a due run was assigned and claimed at once, so it needs no journal entry."""
    return run.claimed_at is not None and run.due_at <= run.claimed_at == run.assigned_at


def head_start_seconds(run: Run) -> float:
    """Return how long before its start time a run is prepared."""
    # Not `due_at`, because jitter or a delay shifts it, and such a run is not part of a burst.
    assigned_ahead = run.nominal_time - (run.assigned_at or run.nominal_time)
    is_in_burst = assigned_ahead.total_seconds() > ASSIGNED_EARLY_SECONDS
    return BURST_HEAD_START_SECONDS if is_in_burst else HEAD_START_SECONDS


def _credentials(run: Run, spec: JobSpec, inputs: Inputs) -> tuple[Credential, ...]:
    """If there are too many for the shim, `unmasked_credentials` withholds the log from viewers."""
    found = (*credentials_in_job(spec), *credentials_in_run(run), *inputs.credentials)
    return tuple(it for it in bounded(found) if it.is_searched)


def _has_operators_code(run: Run, spec: JobSpec) -> bool:
    """Whether the run's values are as good as a script that an operator has saved."""
    if not run.inherited.is_from_operator:
        return False
    if spec.user == "root":  # the service lets no operator set these, whatever the nodes report
        return False
    private = [*(it.name for it in run.secrets), *(run.given.names if run.given else ())]
    values = [*run.environment.items(), *((name, None) for name in private)]
    return bool(editors_variables(spec, values).difference(EVENT_VARIABLES))


def launch_request(level: int, run: Run, job: Job, node: str, inputs: Inputs) -> LaunchRequest:
    """`level` comes from `launch_level`."""
    spec = job.spec
    user = job.user_on(node)
    return LaunchRequest(
        key=LogKey(run.id, run.attempt),
        job_id="" if run.backfill else job.id,
        files_bytes=spec.limits.files_bytes,
        script=spec.script.encode(errors="surrogateescape"),
        line=crontab_line(spec),
        stops_at_failure=level >= Rule.STRICT_SCRIPTS.level,
        environment=attempt_environment(run, job, node, inputs),
        private_environment=inputs.private_environment,
        masked=inputs.masked,
        credentials=_credentials(run, spec, inputs),
        external_secrets=tuple(it for it in inputs.external_secrets if it in inputs.secrets),
        upstream_runs=inputs.upstream_runs,
        upstream_files=inputs.upstream_files,
        given_files=inputs.given_files,
        working_directory=spec.working_directory,
        user=user,
        is_user_implied=job.rights.kept_root if user else level < Rule.JOB_USERS.level,
        needs_own_user=job.rights.needs_own_user or _has_operators_code(run, spec),
        timeout_seconds=spec.timeout_seconds,
        kill_grace_seconds=spec.kill_grace_seconds,
        log_bytes=min(spec.limits.log_bytes, spec.retention.bytes or spec.limits.log_bytes),
        on_limit=spec.limits.on_limit,
        fail_on_text=spec.fail_on_text,
        warn_on_text=spec.warn_on_text,
        memory_bytes=spec.limits.memory_bytes,
        processes=spec.limits.processes,
        open_files=spec.limits.open_files,
        umask=int(spec.umask, 8),
        nice=spec.nice,
        ionice=spec.ionice,
        run_like=spec.run_like,
        cpu_percent=spec.limits.cpu_percent,
        container=spec.container,
        trusted_tags=job.trusted_tags,
    )
