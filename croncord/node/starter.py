"""From a claimed run to a started script: wait until it is nearly due, ask once more, note it, launch.

A run is due when its instant has come both by the leader's time and by this machine's clock: a script
that asks for the date at midnight must not read that of the day before.
"""

import shutil
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.domain import start_window
from croncord.domain.lifecycle import Reason, RunState
from croncord.domain.model import Job, JobSpec
from croncord.domain.run import PARAMETER_SEAL, Run
from croncord.errors import CronCordError, NotFound, StoreError
from croncord.node.agent_journal import AgentJournal, Note
from croncord.node.pace import Pace
from croncord.node.result_queue import unstarted
from croncord.ports import LaunchRequest, LogKey, Vault
from croncord.state.commands import RunResult
from croncord.state.port import AgreedState
from croncord.state.state import ClusterState


def attempt_environment(
    run: Run, job: Job, node: str, upstream: Iterable[Run] = ()
) -> dict[str, str]:
    """Return the job's variables, those of this run only, and what CronCord tells.

    `upstream` are the runs after whose end this one runs; what they printed as `::output key=value`
    is `CRONCORD_OUTPUT_key` here. Of one key the last of them counts.
    """
    outputs = {name: value for each in upstream for name, value in each.messages.outputs.items()}
    nominal_time = run.nominal_time.astimezone(UTC).replace(tzinfo=None)
    return {
        **job.spec.environment,
        **dict.fromkeys((parameter.name for parameter in job.spec.parameters), ""),
        **run.environment,
        **{f"CRONCORD_OUTPUT_{name}": value for name, value in outputs.items()},
        "CRONCORD_JOB": run.job,
        "CRONCORD_JOB_ID": run.job_id,
        "CRONCORD_RUN_ID": run.id,
        "CRONCORD_NOMINAL_TIME": nominal_time.isoformat(timespec="milliseconds") + "Z",
        "CRONCORD_ATTEMPT": str(run.attempt),
        "CRONCORD_TRIGGER": run.trigger.value,
        "CRONCORD_NODE": node,
        "CRONCORD_FENCE": str(run.fence),
        "CRONCORD_SHARD_INDEX": str(run.shard_index),
        "CRONCORD_SHARD_COUNT": str(run.shard_count),
    }


def job_secrets(state: ClusterState, spec: JobSpec, vault: Vault | None) -> dict[str, str]:
    """Return the values of a job's secrets by name.

    Raises NotFound when one is not there, or not for this job, any more; StoreError when it cannot be
    read here.
    """
    found: dict[str, str] = {}
    for name in spec.secrets:
        secret = state.secrets.get(name)
        if secret is None or vault is None or not secret.is_for(spec.tags):
            raise NotFound(
                f"the secret {name} no longer exists or is no longer available to this job"
            )
        found[name] = vault.open(name, secret.sealed)
    return found


def given_secrets(run: Run, vault: Vault | None) -> dict[str, str]:
    """Return the values of a run's secret parameters. Raises StoreError when one cannot be read here."""
    found: dict[str, str] = {}
    for given in run.secrets:
        try:
            assert vault is not None, "nothing was sealed without one"
            found[given.name] = vault.open(PARAMETER_SEAL + given.name, given.sealed)
        except StoreError as error:
            message = f"cannot decrypt the secret parameter {given.name}: it was encrypted with a cluster secret other than this node's"
            raise StoreError(message, hint="Start the job again and re-enter the value.") from error
    return found


LATE_SECONDS: Final = 5.0
"""Who is so late with a start, because the machine slept or restarted, asks the cluster first."""
HEAD_START_SECONDS: Final = 0.4
"""So long before its instant a start is noted and its shim made, which then waits for it."""
CROWD_HEAD_START_SECONDS: Final = 2.0
"""The same for one of many that are due at once, here or on nodes that may share this machine: as soon as it is claimed."""
GIVEN_EARLY_SECONDS: Final = 1.5
"""What got its node earlier than that is one of many: the leader decides such runs sooner."""
SET_BACK_SECONDS: Final = 10.0
"""Runs are claimed two seconds ahead. More to wait than this means that a clock was set back."""

FETCH_SECONDS: Final = 30.0
"""How long a run waits for the files of the run before it, when nobody who has them answers."""

_LOOK_SECONDS = 1.0
_RETRY_SECONDS = 0.5


class AssignmentRevoked(Exception):
    """The run is no longer this node's to start."""


class _NotStarted(Exception):
    """The script cannot be started; says why."""


@dataclass
class _FoundFiles:
    """Directories of files that a script finds."""

    upstream: Path | None = None
    given: Path | None = None


class Starter:
    """Starts runs that this node has claimed."""

    def __init__(
        self,
        *,
        name: str,
        replica: AgreedState,
        clock: Clock,
        leader_now: Callable[[], datetime],
        journal: AgentJournal,
        launch: Callable[[LaunchRequest], Awaitable[None]],
        fetch_files: Callable[[LogKey, Iterable[Run]], Awaitable[Path]],
        fetch_given: Callable[[LogKey, Run], Awaitable[Path]],
        vault: Vault | None = None,
        ended_run: Callable[[str], Run | None] = lambda _: None,
    ) -> None:
        """`clock` is that of the machine, `leader_now` the time that counts on the leader.

        `ended_run` finds a row that the agreed state has no more.
        """
        self._name = name
        self._replica = replica
        self._clock = clock
        self._leader_now = leader_now
        self._journal = journal
        self._launch = launch
        self._fetch_files = fetch_files
        self._fetch_given = fetch_given
        self._vault = vault
        self._ended_run = ended_run
        self._pace = Pace()

    def starts_at_once(self, run: Run | None) -> bool:
        """Whether nothing but its claim keeps a run from starting."""
        if run is None or run.upstream or run.joined or run.given is not None:
            return False
        return max(self._early_seconds(run)) <= 0

    async def start(self, key: LogKey) -> RunResult | None:
        """Return None when it is launched, else how it ended without a start. Raises AssignmentRevoked."""
        try:
            return await self._start(key)
        except _NotStarted as outcome:
            return self._ended(key, RunState.FAILED, Reason.START_FAILED, str(outcome))

    async def _start(self, key: LogKey) -> RunResult | None:
        await self._pace.turn()
        run = await self._wait_until_due(key)
        job = self._replica.state.job_version(run.job_id, run.job_version)
        if job is None:
            raise _NotStarted("the job definition no longer exists")
        if run.kill is None and start_window.has_passed(run, job.spec.misfire, self._leader_now()):
            detail = (
                "the node accepted the run but did not start it by the latest allowed start time "
                "(see misfire.window_seconds)"
            )
            return self._ended(key, RunState.LOST, Reason.NODE_RESTARTED, detail)
        before = (self._row(run_id) for run_id in run.joined or (run.upstream,) if run_id)
        upstream = [each for each in before if each is not None]
        files = _FoundFiles()
        try:
            files.upstream = await self._files_before(key, upstream)
            if run.given is not None:
                told = "the run's input files"
                files.given = await self._fetched(key, lambda: self._fetch_given(key, run), told)
            return await self._start_with(key, job, upstream, files)
        finally:
            for place in filter(None, (files.upstream, files.given)):
                shutil.rmtree(place, ignore_errors=True)  # still there when it was not launched

    async def _start_with(
        self, key: LogKey, job: Job, upstream: Sequence[Run], files: "_FoundFiles"
    ) -> RunResult | None:
        run = self._current(key)
        note = self._journal.note(key)
        needs_no_note = note is Note.STARTING or (note is None and was_claimed_along(run))
        if run.kill is None and not needs_no_note:
            try:
                await self._journal.write(Note.STARTING, [key])
            except StoreError as error:
                raise _NotStarted(error.message) from error
            run = self._current(key)
        if run.kill is not None:
            detail = "the run was killed before the script started"
            return self._ended(key, RunState.KILLED, run.kill.reason, detail)
        try:
            secrets = job_secrets(self._replica.state, job.spec, self._vault)
            secrets |= given_secrets(run, self._vault)
        except (NotFound, StoreError) as error:
            raise _NotStarted(f"{error.message}. {error.hint}".strip()) from error
        request = msgspec.structs.replace(
            _request(run, job, self._name, upstream),
            secrets=secrets,
            files_bytes=job.spec.limits.files_bytes if self._replica.state.level >= 2 else None,
            upstream_files=files.upstream,
            given_files=files.given,
            not_before=self._instant_of(run),
        )
        await self._launch(request)
        return None

    def _row(self, run_id: str) -> Run | None:
        return self._replica.state.run(run_id) or self._ended_run(run_id)

    async def _files_before(self, key: LogKey, upstream: Sequence[Run]) -> Path | None:
        """Return a directory with the files of the runs before, None when they left none."""
        upstream = [run for run in upstream if run.files.count]
        if not upstream:
            return None
        jobs = ", ".join(run.job for run in upstream)
        told = f"the upstream artifacts from {jobs}"
        return await self._fetched(key, lambda: self._fetch_files(key, upstream), told)

    async def _fetched(
        self, key: LogKey, fetch: Callable[[], Awaitable[Path]], told: str
    ) -> Path | None:
        """Return what `fetch` gives, after some time if need be; None when the run is to end."""
        give_up_at = self._clock.monotonic() + FETCH_SECONDS
        while self._current(key).kill is None:
            try:
                return await fetch()
            except (CronCordError, OSError) as error:
                if self._clock.monotonic() >= give_up_at:
                    raise _NotStarted(f"could not fetch {told}: {error}") from error
            await self._clock.sleep(_RETRY_SECONDS)
        return None

    def _instant_of(self, run: Run) -> float:
        """Return when the script may start, on this machine's monotonic clock."""
        # In this order: who loses the processor between the readings is late by that, not early.
        early_seconds = max(0.0, *self._early_seconds(run))
        return self._clock.monotonic() + early_seconds

    def _early_seconds(self, run: Run) -> tuple[float, float]:
        """Return how long it is until the run is due, by the leader's time and by this machine's."""
        by_leader = (run.due_at - self._leader_now()).total_seconds()
        return by_leader, (run.due_at - self._clock.now()).total_seconds()

    async def _wait_until_due(self, key: LogKey) -> Run:
        """Return the run as it is just before it may start, or as soon as its end is asked for.

        Raises _NotStarted.
        """
        is_confirmed = False
        while True:
            run = self._current(key)
            if run.kill is not None:
                return run
            by_leader, by_machine = self._early_seconds(run)
            if by_leader > SET_BACK_SECONDS:
                raise _NotStarted("the clock was set back after the run was assigned to this node")
            if by_machine > SET_BACK_SECONDS and by_leader < -SET_BACK_SECONDS:
                behind_seconds = by_machine - by_leader
                raise _NotStarted(f"the node's clock is {behind_seconds:.0f} s behind the leader's")
            # To the millisecond: clocks are not exact enough for steps much shorter.
            wait_seconds = round(max(by_leader, by_machine) - head_start_seconds(run), 3)
            if wait_seconds > 0:
                # In short steps: the clock or its offset may be corrected meanwhile.
                await self._clock.sleep(min(wait_seconds, _LOOK_SECONDS))
            elif not is_confirmed and _lateness_seconds(run, by_leader) > LATE_SECONDS:
                is_confirmed = await self._ask_again()
            else:
                return run

    async def _ask_again(self) -> bool:
        """Catch up with what was agreed meanwhile; returns whether that worked."""
        try:
            await self._replica.barrier()
        except CronCordError:  # no majority: nothing starts this late without its word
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


def _lateness_seconds(run: Run, early_seconds: float) -> float:
    """Return how long ago it should have started, given how long it is until it is due."""
    claimed_late = (run.claimed_at or run.due_at) - run.due_at
    return -early_seconds - max(0.0, claimed_late.total_seconds())


def was_claimed_along(run: Run) -> bool:
    """Whether a run that was due got its node and was claimed in one breath: it starts without a note."""
    return run.claimed_at is not None and run.due_at <= run.claimed_at == run.assigned_at


def head_start_seconds(run: Run) -> float:
    """Return how long before its instant a run is made ready."""
    # Not from `due_at`: a jitter or a delay moves that, and such a run is due alone.
    given_ahead = run.nominal_time - (run.assigned_at or run.nominal_time)
    is_one_of_many = given_ahead.total_seconds() > GIVEN_EARLY_SECONDS
    return CROWD_HEAD_START_SECONDS if is_one_of_many else HEAD_START_SECONDS


def _request(run: Run, job: Job, node: str, upstream: Iterable[Run]) -> LaunchRequest:
    spec = job.spec
    return LaunchRequest(
        key=LogKey(run.id, run.attempt),
        script=spec.script.encode(errors="surrogateescape"),
        environment=attempt_environment(run, job, node, upstream),
        working_directory=spec.working_directory,
        user=spec.user,
        timeout_seconds=spec.timeout_seconds,
        kill_grace_seconds=spec.kill_grace_seconds,
        log_bytes=min(spec.limits.log_bytes, spec.retention.bytes or spec.limits.log_bytes),
        on_limit=spec.limits.on_limit,
        memory_bytes=spec.limits.memory_bytes,
        processes=spec.limits.processes,
        open_files=spec.limits.open_files,
        umask=int(spec.umask, 8),
        nice=spec.nice,
        ionice=spec.ionice,
        cpu_percent=spec.limits.cpu_percent,
    )
