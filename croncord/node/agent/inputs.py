"""Gathers the inputs of a run: variables, secrets, parameters, input files and upstream results.

A run gets all of its inputs unchanged, or it does not start and its record says what is missing.

An upstream output with a secret counts as missing if the cluster secret has since been replaced.
"""

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC
from pathlib import Path
from typing import Final, TypeVar

from croncord.clock import Clock
from croncord.domain.auth.credentials import Secret
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.business_date import date_of_run
from croncord.domain.runs.record import PARAMETER_SEAL, Run
from croncord.errors import CronCordError, NotFound, StoreError
from croncord.node.agent.parameter_check import ParameterCheck, needs_check
from croncord.node.agent.upstream_inputs import UpstreamInputs, cause_variables, with_newest_names
from croncord.protocol.ports import LogKey, Runner, SecretStores, UpstreamFiles, Vault
from croncord.state.port import ReplicatedState
from croncord.state.state import ClusterState
from croncord.state.workflows.upstream_runs import FindRun, cause_chain, upstream_ids
from croncord.text.credentials import CHARACTERS_MIN, Credential

FETCH_SECONDS: Final = 30.0
"""How long a run waits for an input that other nodes hold."""
_RETRY_SECONDS: Final = 0.5

T = TypeVar("T")


class NotStarted(Exception):
    """The script cannot be started; the message says why."""


class _Killed(Exception):
    """The run was killed while it waited for an input."""


@dataclass
class Inputs:
    """The gathered inputs; see `LaunchRequest` for the fields."""

    environment: dict[str, str] = field(default_factory=dict)
    private_environment: dict[str, str] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict, repr=False)
    external_secrets: tuple[str, ...] = ()
    masked: tuple[str, ...] = ()
    credentials: tuple[Credential, ...] = ()
    upstream_runs: bytes = b""
    upstream_files: Path | None = None
    given_files: Path | None = None

    def discard(self) -> None:
        """Remove the downloaded files, unless a launch has moved them."""
        for directory in filter(None, (self.upstream_files, self.given_files)):
            shutil.rmtree(directory, ignore_errors=True)


class InputSource:
    """Gathers inputs for the runs of one node."""

    def __init__(
        self,
        *,
        replica: ReplicatedState,
        runner: Runner,
        clock: Clock,
        vault: Vault | None,
        stores: SecretStores | None,
        ended_run: FindRun,
        is_killed: Callable[[LogKey], bool],
    ) -> None:
        """`ended_run` finds a run record that is no longer in the replicated state."""
        self._replica = replica
        self._runner = runner
        self._clock = clock
        self._vault = vault
        self._stores = stores
        self._ended_run = ended_run
        self._is_killed = is_killed
        self._parameters = ParameterCheck()

    async def gather(self, run: Run, spec: JobSpec, inputs: Inputs) -> None:
        """Fill in `inputs`; stops early if the run is killed. Raises NotStarted."""
        key = LogKey(run.id, run.attempt)
        with suppress(_Killed):
            if needs_check(run):
                inputs.environment |= await self._checked_parameters(run, spec)
            if upstream_ids(run):
                await self._gather_upstream(key, run, spec, inputs)
            if run.given is not None:
                try:
                    given = await self._retried(
                        key, lambda: self._runner.fetch_input_files(key, run)
                    )
                except (CronCordError, OSError) as error:
                    raise NotStarted(f"could not fetch the run's input files: {error}") from error
                inputs.given_files = given
            if spec.secrets:  # last, so that the values are as recent as possible
                await self._gather_secrets(key, spec, inputs)

    def has_external_secrets(self, run: Run) -> bool:
        state = self._replica.state
        job = state.job_version(run.job_id, run.job_version)
        secrets = map(state.secrets.get, job.spec.secrets if job else ())
        return any(it is not None and it.reference for it in secrets)

    def secrets(self, run: Run, spec: JobSpec, inputs: Inputs) -> dict[str, str]:
        """Return the gathered secrets and the run's secret parameters. Raises NotStarted."""
        with _failing_the_start():
            _usable_secrets(self._replica.state, spec)  # access may have been withdrawn since
            return inputs.secrets | given_secrets(run, self._vault)

    async def _gather_secrets(self, key: LogKey, spec: JobSpec, inputs: Inputs) -> None:
        with _failing_the_start():
            inputs.secrets = job_secrets(self._replica.state, spec, self._vault)
            usable = _usable_secrets(self._replica.state, spec)
        if references := {it.name: it.reference for it in usable if it.reference}:
            for name, value in (await self._read_external(key, references)).items():
                # Masking a user name such as `app` would garble the log.
                is_masked = len(value.strip()) >= CHARACTERS_MIN
                (inputs.secrets if is_masked else inputs.environment)[name] = value
            inputs.external_secrets = tuple(references)

    async def _read_external(self, key: LogKey, references: Mapping[str, str]) -> dict[str, str]:
        """Read all values concurrently. Stops at the first failure, a kill or a reassignment."""
        changed = asyncio.Event()
        run = self._replica.state.open_runs.get(key.run_id)

        def on_state_change(*_: object) -> None:
            if self._replica.state.open_runs.get(key.run_id) is not run:
                changed.set()

        reads = {
            name: asyncio.create_task(self._read(key, name, it)) for name, it in references.items()
        }
        for read in reads.values():
            read.add_done_callback(lambda _: changed.set())
        unsubscribe = self._replica.subscribe(on_state_change)
        try:
            while not self._is_killed(key):
                values = {name: read.result() for name, read in reads.items() if read.done()}
                if len(values) == len(reads):
                    return values
                await changed.wait()
                changed.clear()
            raise _Killed
        finally:
            unsubscribe()
            for read in reads.values():
                read.cancel()
            await asyncio.gather(*reads.values(), return_exceptions=True)

    async def _read(self, key: LogKey, name: str, reference: str) -> str:
        with _failing_the_start(f"cannot read the secret {name}: "):
            if self._stores is None:
                raise StoreError("this node has no external secret stores")
            return await self._stores.read(reference, key)

    async def _checked_parameters(self, run: Run, spec: JobSpec) -> dict[str, str]:
        with _failing_the_start():
            secrets = job_secrets(self._replica.state, spec, self._vault)
            secrets |= given_secrets(run, self._vault)
        try:
            return await self._parameters.values(spec, run, secrets)
        except OSError as error:
            raise NotStarted(f"could not check the parameters' patterns: {error}") from error
        except ValueError as error:
            if upstream_ids(run):
                advice = "Start the workflow with values that this job accepts, or change its parameters."
            else:
                advice = "The job changed after the run was requested. Request the run again."
            raise NotStarted(f"invalid parameters: {str(error)[:800]}. {advice}") from error

    async def _gather_upstream(self, key: LogKey, run: Run, spec: JobSpec, inputs: Inputs) -> None:
        try:
            runs = await self._retried(key, lambda: self._upstream_runs(run))
        except NotFound as error:
            raise NotStarted(f"{error.message}. {error.hint}") from error
        upstream = UpstreamInputs(self._replica.state, spec, runs, self._vault)
        files = await self._artifacts(key, upstream, runs)
        if files is not None and any(files.paths.values()):
            inputs.upstream_files = files.directory
        elif files is not None:
            shutil.rmtree(files.directory, ignore_errors=True)
        if missing := upstream.missing(required=True):
            raise NotStarted(
                f"missing inputs from {missing[:850]}. Fix the cause, then rerun the upstream step."
            )
        inputs.masked = upstream.secrets
        inputs.credentials = upstream.credentials(run.item)
        outputs = inputs.private_environment if inputs.masked else inputs.environment
        outputs |= upstream.variables()
        if chain := cause_chain(run, self._find):
            inputs.environment |= cause_variables(chain[-1])
        if missing := upstream.missing(required=False):
            inputs.environment["CRONCORD_MISSING_INPUTS"] = missing
        inputs.upstream_runs = upstream.as_json(files.paths if files else {})

    def _find(self, run_id: str) -> Run | None:
        return self._replica.state.run(run_id) or self._ended_run(run_id)

    async def _upstream_runs(self, run: Run) -> list[Run]:
        """Return the records. Raises NotFound, also while the run history is still being copied."""
        found = {run_id: self._find(run_id) for run_id in upstream_ids(run)}
        if absent := [run_id for run_id, each in found.items() if each is None]:
            with suppress(CronCordError):
                await self._replica.barrier()  # makes a worker's member look it up again
            raise NotFound(
                f"the record of upstream run {absent[0]} no longer exists, so its outputs and "
                "artifacts are missing",
                hint="Start the workflow again. To keep runs longer, raise the upstream job's retention.",
            )
        return with_newest_names([each for each in found.values() if each is not None])

    async def _artifacts(
        self, key: LogKey, upstream: UpstreamInputs, runs: Sequence[Run]
    ) -> UpstreamFiles | None:
        """Download the artifacts, falling back to only the required ones. Raises NotStarted."""
        runs = [run for run in runs if run.files.count or run.files.left_out]
        if not runs:
            return None
        try:
            files = await self._retried(key, lambda: self._runner.fetch_files(key, runs))
        except (CronCordError, OSError) as error:
            required = [run for run in runs if upstream.is_required(run)]
            if len(required) == len(runs):
                raise NotStarted(_fetch_failure(runs, error)) from error
            for run in runs:
                if not upstream.is_required(run):
                    upstream.note_missing(run, f"its artifacts could not be fetched: {error}")
            return await self._artifacts(key, upstream, required)
        for run in runs:
            if run.id in files.omitted:
                upstream.note_missing(run, files.omitted[run.id])
        return files

    async def _retried(self, key: LogKey, fetch: Callable[[], Awaitable[T]]) -> T:
        """Retry `fetch` for up to `FETCH_SECONDS`, then raise its error."""
        give_up_at = self._clock.monotonic() + FETCH_SECONDS
        while not self._is_killed(key):
            try:
                return await fetch()
            except (CronCordError, OSError):
                if self._clock.monotonic() >= give_up_at:
                    raise
            await self._clock.sleep(_RETRY_SECONDS)
        raise _Killed


@contextmanager
def _failing_the_start(prefix: str = "") -> Iterator[None]:
    try:
        yield
    except (NotFound, StoreError) as error:
        raise NotStarted(f"{prefix}{error.message}. {error.hint}".strip()) from error


def _fetch_failure(runs: Sequence[Run], error: Exception) -> str:
    jobs = ", ".join(dict.fromkeys(run.job for run in runs))
    if isinstance(error, NotFound):
        advice = "Retention may have deleted them. Rerun the upstream step."
    else:
        advice = "Fix the cause, then rerun this step."
    return f"could not fetch the upstream artifacts from {jobs}: {error}. {advice}"


def attempt_environment(run: Run, job: Job, node: str, inputs: Inputs) -> dict[str, str]:
    """Return the job's variables, the run's own, and those that CronCord sets."""
    nominal_time = run.nominal_time.astimezone(UTC).replace(tzinfo=None)
    return {
        **job.spec.environment,
        **dict.fromkeys((parameter.name for parameter in job.spec.parameters), ""),
        **run.environment,
        **inputs.environment,
        **_awaited_files(run),
        "CRONCORD_JOB": run.job,
        "CRONCORD_JOB_ID": run.job_id,
        "CRONCORD_RUN_ID": run.id,
        "CRONCORD_NOMINAL_TIME": nominal_time.isoformat(timespec="milliseconds") + "Z",
        "CRONCORD_BUSINESS_DATE": str(date_of_run(run, job.spec) or ""),
        "CRONCORD_ATTEMPT": str(run.attempt),
        "CRONCORD_TRIGGER": run.trigger.value,
        "CRONCORD_NODE": node,
        "CRONCORD_FENCE": str(run.fence),
        "CRONCORD_SHARD_INDEX": str(run.shard_index),
        "CRONCORD_SHARD_COUNT": str(run.shard_count),
        **({"CRONCORD_ITEM": run.item} if run.item else {}),
    }


def _awaited_files(run: Run) -> dict[str, str]:
    if run.wait is None:
        return {}
    return {
        "CRONCORD_FILE" if number == 1 else f"CRONCORD_FILE_{number}": it.met_by
        for number, it in enumerate(run.wait.files, 1)
        if it.met_by
    }


def job_secrets(state: ClusterState, spec: JobSpec, vault: Vault | None) -> dict[str, str]:
    """Return the values of a job's secrets by name, except the external ones.

    Raises NotFound if one no longer exists or is no longer available to the job, and StoreError if
    this node cannot decrypt it.
    """
    found: dict[str, str] = {}
    for secret in _usable_secrets(state, spec):
        if secret.reference:
            continue
        if vault is None:
            raise _unavailable(secret.name)
        found[secret.name] = vault.open(secret.name, secret.sealed)
    return found


def _usable_secrets(state: ClusterState, spec: JobSpec) -> list[Secret]:
    """Return a job's secrets. Raises NotFound."""
    for name in spec.secrets:
        if name not in state.secrets or not state.secrets[name].is_for(spec.tags):
            raise _unavailable(name)
    return [state.secrets[name] for name in spec.secrets]


def _unavailable(name: str) -> NotFound:
    return NotFound(f"the secret {name} no longer exists or is no longer available to this job")


def given_secrets(run: Run, vault: Vault | None) -> dict[str, str]:
    """Return a run's decrypted secret parameters. Raises StoreError if decryption fails."""
    found: dict[str, str] = {}
    for given in run.secrets:
        try:
            assert vault is not None, "nothing was sealed without one"
            found[given.name] = vault.open(PARAMETER_SEAL + given.name, given.sealed)
        except StoreError as error:
            message = f"cannot decrypt the secret parameter {given.name}: it was encrypted with a cluster secret other than this node's"
            raise StoreError(message, hint="Start the job again and re-enter the value.") from error
    return found
