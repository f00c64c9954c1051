"""Manual runs: the checks of a request, and the command that starts its run."""

import secrets
from collections.abc import Mapping
from datetime import date, datetime
from typing import Any

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import Token
from croncord.domain.fields import utc_milliseconds
from croncord.domain.jobs.eligibility import job_exclusions, may_run
from croncord.domain.jobs.validation import environment_errors
from croncord.domain.jobs.wait_rules import past_date_problem
from croncord.domain.model import Job
from croncord.domain.runs.business_date import date_for_command, read_business_date
from croncord.domain.runs.record import GivenSecret, run_id
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations.runs import RunView
from croncord.protocol.ports import Vault
from croncord.schedule.instants import instant_in
from croncord.service.auth.rbac import Caller
from croncord.service.auth.variable_permissions import require_inheritable, require_variables
from croncord.service.idempotency import handling_repetition
from croncord.service.lookup import find_job
from croncord.service.patterns import PatternChecker
from croncord.service.runs.input_files import Files, InputFileService
from croncord.service.runs.parameters import named_inputs, run_values
from croncord.service.runs.request import RepeatedRuns, RunRequest
from croncord.service.runs.service import RunService
from croncord.service.state_client import StateClient, retry_on_leader_change
from croncord.state.auth.accounts import find_account
from croncord.state.runs.manual import TriggerRun
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc


class ManualRuns:
    """Starts a job on request."""

    def __init__(
        self,
        state_client: StateClient,
        runs: RunService,
        *,
        given_files: InputFileService,
        patterns: PatternChecker,
        policy: SecurityPolicy,
        vault: Vault | None,
    ) -> None:
        self._state_client = state_client
        self._runs = runs
        self._given_files = given_files
        self._patterns = patterns
        self._policy = policy
        self._vault = vault
        self._repeats = RepeatedRuns(state_client, runs, given_files, vault)

    @retry_on_leader_change
    async def start(
        self,
        caller: Caller,
        ref: str,
        *,
        environment: dict[str, str] | None = None,
        parameters: Mapping[str, Any] | None = None,
        files: Files | None = None,
        like: str = "",
        node: str = "",
        idempotency_key: str = "",
        fire_dependents: bool = True,
        wait_for: bool = True,
        address_id: str = "",
        event: Mapping[str, str] | None = None,
        at: str = "",
        business_date: str = "",
    ) -> RunView:
        """Start a manual run, now or `at` a later time, and return it.

        `parameters` maps names to text, numbers or booleans, and `files` holds the file parameters.
        Only an editor of the job can set other variables, in `environment`. Omitted files and secret
        parameters are taken from the run `like`. `address_id` is the webhook that requests the run,
        and `event` has the variables of the repository event that it has authenticated. With
        `wait_for` false, the run ignores the job's wait conditions.

        An every-node job gets one run per matching node, and the first is returned. A repeated
        idempotency key returns the first run, or raises Invalid if the request differs.
        """
        state = await self._state_client.read(for_change=True)
        job = find_job(state, caller, ref, "run")
        chosen, parameters, files = environment or {}, parameters or {}, files or {}
        environment = {**chosen, **(event or {})}
        request = RunRequest(
            environment,
            parameters,
            node,
            at,
            fire_dependents,
            business_date=business_date,
            wait_for=wait_for,
        )
        if idempotency_key and f"{job.id}/{idempotency_key}" in state.keys:
            return await self._repeats.first_run(caller, job, idempotency_key, request, files)

        require_variables(self._state_client, caller, job, chosen, parameters, files)
        _check_fields(state, job, request, idempotency_key)
        day = self._requested_date(job, request)
        run_at = self._requested_time(caller, job, at)
        files, kept = await self._inputs_like(caller, job, like, files)
        values = await run_values(
            job.spec,
            self._vault,
            environment,
            parameters,
            patterns=self._patterns,
            caller=caller,
            kept=kept,
            files=files,
        )
        if fire_dependents:
            require_inheritable(self._state_client, caller, job, named_inputs(values, files))

        key = _key_of_run_id(idempotency_key, files)
        # Files are stored before the command exists, so a run with files gets its ID now.
        id_with_files = run_id(job.id, run_at or self._state_client.now(), key, node)
        async with self._given_files.kept_for(id_with_files, files) as given:
            digest = await self._repeats.digest(idempotency_key, request, given)

            def command(now: datetime) -> TriggerRun:
                due = run_at or now
                return TriggerRun(
                    at=now,
                    by=caller.name,
                    job_id=job.id,
                    run_id=id_with_files if given else run_id(job.id, due, key, node),
                    run_at=run_at,
                    business_date=day or date_for_command(job.spec, due),
                    is_date_given=day is not None,
                    environment=values.environment,
                    secrets=values.secrets,
                    given=given,
                    node=node,
                    idempotency_key=idempotency_key,
                    request_digest=digest,
                    fire_dependents=fire_dependents,
                    is_released=not wait_for and bool(job.spec.wait_for),
                    address_id=address_id,
                )

            with handling_repetition(enabled=bool(idempotency_key)):
                value = await self._state_client.propose(command)
        return self._runs.started(caller, value)

    def _requested_date(self, job: Job, request: RunRequest) -> date | None:
        """Return the business date, if the request names one. Raises Invalid.

        A past date is rejected if the run would wait for the next new file, which may be today's.
        """
        if not request.business_date:
            return None
        day = read_business_date(request.business_date)
        if request.wait_for and (problem := past_date_problem(job.spec)):
            today = date_for_command(job.spec, self._state_client.now())
            if today and day < today:
                raise Invalid([FieldError("business_date", f"{day} is in the past, and {problem}")])
        return day

    def _requested_time(self, caller: Caller, job: Job, text: str) -> datetime | None:
        """Return a future time, or None for now. Without an offset, it is in the job's time zone."""
        if not text:
            return None
        at = utc_milliseconds(instant_in(text, job.spec.timezone, field="at"))
        if at <= self._state_client.now():
            raise Invalid(
                [FieldError("at", f"{text[:64]} is in the past; omit the time to run the job now")]
            )
        self._check_token_age(caller, at)
        return at

    def _check_token_age(self, caller: Caller, run_at: datetime) -> None:
        """Raise Conflict if the caller's token exceeds its maximum age before `run_at`.

        The replicated state cannot check this, because it does not know the limit.

        A run that was requested before the limit was set or lowered therefore still starts.
        """
        token = find_account(self._state_client.state, caller.name)
        if not isinstance(token, Token):
            return
        limit = self._policy.latest_expiry(token.rotated_at or token.created_at)
        if limit is not None and limit <= run_at:
            raise Conflict(
                f"{caller.name} reaches its maximum age on {iso_utc(limit)}, before the run is due",
                hint="Choose an earlier time, or request the run as a user. Tokens work for "
                f"{self._policy.token_max_age_days} days after they are created or rotated.",
            )

    async def _inputs_like(
        self, caller: Caller, job: Job, like: str, uploads: Files
    ) -> tuple[Files, tuple[GivenSecret, ...]]:
        """Return a new run's files, and the secret parameters that it takes from the run `like`."""
        if not like:
            return uploads, ()
        state = self._state_client.state
        earlier = self._runs.row(state, caller, like, "run")
        files = await self._given_files.of_earlier(earlier, job.spec, uploads)
        if earlier.job_id == job.id:
            return files, earlier.secrets
        # The files were accepted for the other job only, and its secrets must stay with it.
        require_variables(self._state_client, caller, job, {}, files)
        return files, ()


def _check_fields(state: ClusterState, job: Job, request: RunRequest, key: str) -> None:
    """Raise Invalid with all errors in the variables, the node and the idempotency key."""
    errors = list(environment_errors(request.environment))
    if problem := _node_problem(state, job, request.node):
        errors.append(FieldError("node", problem))
    if len(key) > 128 or not key.isprintable():
        errors.append(FieldError("idempotency_key", "must be at most 128 printable characters"))
    if errors:
        raise Invalid(errors)


def _node_problem(state: ClusterState, job: Job, name: str) -> str:
    """Return why the job cannot run on the requested node; empty if it can, or none is requested."""
    if not name:
        return ""
    node = state.nodes.get(name)
    if node is None:
        return f"node {name[:128]!r} not found"
    if may_run(job, node, state.secrets):
        return ""
    return job_exclusions(job, [node], state.secrets) or f"{name!r} does not match the job's target"


def _key_of_run_id(idempotency_key: str, files: Files) -> str:
    """Return the text that distinguishes the run's ID from others of the same job and time.

    Files are stored under the run's ID, which a concurrent request with the same key must not get.
    """
    if idempotency_key and not files:
        return f"manual:{idempotency_key}"
    return f"manual:{secrets.token_hex(8)}"
