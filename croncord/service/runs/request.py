"""The content of a request for a manual run, for comparison with an earlier request under its key."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from croncord.domain.fields import utc_milliseconds
from croncord.domain.jobs.parameters import as_text, read_value
from croncord.domain.model import Job, JobSpec, Parameter
from croncord.domain.runs.record import PARAMETER_SEAL, InputFiles, Run
from croncord.errors import CronCordError, StoreError
from croncord.operations.runs import RunView
from croncord.protocol.ports import Vault
from croncord.schedule.instants import instant_in
from croncord.service.auth.rbac import Caller
from croncord.service.idempotency import canonical, key_reused
from croncord.service.runs.input_files import Files, InputFileService, read_checksums
from croncord.service.runs.service import RunService
from croncord.service.state_client import StateClient


class RunRequest(NamedTuple):
    """What the caller sent. The job's defaults are no part of it, because they can change."""

    environment: Mapping[str, str]
    parameters: Mapping[str, Any]
    node: str
    at: str
    fire_dependents: bool
    business_date: str = ""
    wait_for: bool = True

    @property
    def values(self) -> dict[str, Any]:
        """Variables and parameters together: a parameter can be passed as either."""
        return {**self.environment, **{name: as_text(it) for name, it in self.parameters.items()}}

    def digests(self, vault: Vault | None, key: str, files: Mapping[str, str]) -> list[str]:
        """Return the request's keyed digests, the current one first. `files` are checksums."""
        options = self.node, self.at, self.fire_dependents, self.business_date, self.wait_for
        content = canonical([key, self.values, files, *options])
        return [digest[:16].hex() for digest in vault.digests(content)] if vault else []

    def could_have_started(self, run: Run, spec: JobSpec, vault: Vault | None) -> bool:
        """Whether the run is consistent with the request, files aside; for keys without a digest.

        `spec` is the definition that the run was created with, or the nearest one that is retained.
        """
        if self.fire_dependents != run.fire_dependents:
            return False
        if self.business_date and self.business_date != str(run.business_date):
            return False
        if self.node != run.target and (self.node or not spec.target.every_node):
            return False
        if self.at and run.nominal_time != utc_milliseconds(instant_in(self.at, spec.timezone)):
            return False
        if run.is_later and not self.at:
            return False
        declared = {parameter.name: parameter for parameter in spec.parameters}
        asked = {name: _as_read(declared.get(name), it) for name, it in self.values.items()}
        actual = dict(run.environment)
        for secret in run.secrets:
            actual[secret.name] = asked.get(secret.name, "?")  # if it cannot be decrypted
            if vault is not None:
                with suppress(StoreError):
                    actual[secret.name] = vault.open(PARAMETER_SEAL + secret.name, secret.sealed)
        return _set(spec.default_parameter_values() | asked) == _set(
            spec.default_parameter_values() | actual
        )


class RepeatedRuns:
    """Distinguishes a retry from a different request with the same idempotency key."""

    def __init__(
        self,
        state_client: StateClient,
        runs: RunService,
        given_files: InputFileService,
        vault: Vault | None,
    ) -> None:
        self._state_client = state_client
        self._runs = runs
        self._given_files = given_files
        self._vault = vault

    async def digest(self, key: str, request: RunRequest, given: InputFiles | None) -> str:
        """Return the digest to store with a new key; empty without a key."""
        if not key:
            return ""
        digests = request.digests(self._vault, key, await self._given_files.checksums(given))
        return next(iter(digests), "")

    async def first_run(
        self, caller: Caller, job: Job, key: str, request: RunRequest, files: Files
    ) -> RunView:
        """Return the run of a known key. Raises Invalid if the request differs from the first one.

        The request is not validated again: its time may have passed, or the job may have changed.
        """
        state = self._state_client.state
        run_id = state.keys[f"{job.id}/{key}"]
        digest = state.request_digests.get(f"{job.id}/{key}")
        checksums = await read_checksums(files)
        if digest:
            is_same = digest in request.digests(self._vault, key, checksums)
        else:
            run = self._runs.row(state, caller, run_id, "run")
            then = state.job_version(job.id, run.job_version) or job
            is_same = request.could_have_started(run, then.spec, self._vault)
            is_same = is_same and await self._has_files(run, checksums)
        if not is_same:
            raise key_reused(f"run {run_id}")
        return self._runs.started(caller, run_id)

    async def _has_files(self, run: Run, checksums: Mapping[str, str]) -> bool:
        try:
            return await self._given_files.checksums(run.given) == checksums
        except CronCordError:  # the files are gone; only their names are left to compare
            names = run.given.names if run.given else {}
            return checksums.keys() == {f"{parameter}/{name}" for parameter, name in names.items()}


def _as_read(parameter: Parameter | None, value: Any) -> Any:
    with suppress(ValueError):
        if parameter is not None and isinstance(value, str):
            return read_value(parameter, value)
    return value


def _set(values: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value}
