"""Test runs: run a job definition once without saving it.

A test run of a `for_each` job uses only the first item.
"""

import secrets
from typing import Final

import msgspec

from croncord.domain.model import MEGABYTE, JobSpec
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import run_id
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations import Json
from croncord.operations.runs import RunView
from croncord.service import Services
from croncord.service.auth.approval_permissions import require_test_run
from croncord.service.auth.job_permissions import require_definition
from croncord.service.auth.rbac import Caller
from croncord.service.lookup import find_job
from croncord.state.runs.trials import TryJob

TRIAL_SECONDS: Final = 900
TRIAL_BYTES: Final = 4 * MEGABYTE
"""Size limit for logs and for artifacts."""
TRIALS_AT_ONCE: Final = 20
"""For each user or API token."""
_START_SECONDS: Final = 30
"""The user is waiting, so a test run must get a node within this time."""
_MANUAL_ONLY: Final[Json] = {
    "schedule": "@manual",
    "after": [],
    "calendars": [],
    "autonomous": False,
}


class JobTestService:
    """Starts test runs of unsaved job definitions."""

    def __init__(self, services: Services) -> None:
        self._patterns = services.patterns
        self._state_client = services.state_client
        self._runs = services.runs

    async def start(self, caller: Caller, fields: Json) -> RunView:
        """Run a definition once on a matching node and return the run.

        Name and schedule are optional. If `id`, or else the name, identifies an existing job, the
        run may use what that job may. Raises Invalid, Forbidden, or Conflict if too many test runs
        are active.
        """
        caller.require_some_job("edit")
        state = await self._state_client.read()
        named = {**fields, "name": fields.get("name") or "new job"}
        spec = await self._patterns.read_job(caller, _unscheduled(named))
        ref = str(fields.get("id") or fields.get("name") or "")
        old = find_job(state, caller, ref, "edit", missing_ok=True)
        rights = require_definition(self._state_client, caller, spec, old)
        caller.require_job("run", spec.tags)
        require_test_run(old)
        trials = sum(
            run.trigger is Trigger.TRIAL and run.by == caller.name
            for run in state.open_runs.values()
        )
        if trials >= TRIALS_AT_ONCE and not self._state_client.original_outcome(TryJob):
            raise Conflict(
                f"too many test runs: {trials} are already active for {caller.name}",
                hint="Wait for a test run to finish, or kill one.",
            )
        job_id = secrets.token_hex(8)
        value = await self._state_client.propose(
            lambda at: TryJob(
                at=at,
                by=caller.name,
                job_id=job_id,
                run_id=run_id(job_id, at, "trial"),
                spec=_within_limits(spec),
                rights=rights,
                business_date=date_for_command(spec, at),
            )
        )
        return self._runs.started(caller, value)


def _unscheduled(fields: Json) -> Json:
    """Return the definition without the fields that apply only to automatic runs."""
    if fields.get("heartbeat") is True:
        return fields  # `TryJob` rejects it
    if isinstance(for_each := fields.get("for_each"), dict) and for_each.get("from"):
        message = "a test run has no upstream job; set for_each.items to a sample item instead"
        raise Invalid([FieldError("for_each.from", message)])
    parameters = fields.get("parameters")
    if isinstance(parameters, list):
        parameters = [_without_schedule_values(it) for it in parameters]
        fields = {**fields, "parameters": parameters}
    return {**fields, **_MANUAL_ONLY}


def _within_limits(spec: JobSpec) -> JobSpec:
    """Restrict a definition for a test run: one node, with capped duration and sizes."""
    replace = msgspec.structs.replace
    limits = spec.limits
    return replace(
        spec,
        target=replace(spec.target, every_node=False),
        timeout_seconds=min(spec.timeout_seconds or TRIAL_SECONDS, TRIAL_SECONDS),
        misfire=replace(spec.misfire, window_seconds=_START_SECONDS),
        limits=replace(
            limits,
            log_bytes=min(limits.log_bytes, TRIAL_BYTES),
            files_bytes=min(limits.files_bytes, TRIAL_BYTES),
        ),
    )


def _without_schedule_values(parameter: object) -> object:
    if not isinstance(parameter, dict):
        return parameter
    return {name: value for name, value in parameter.items() if name != "by_schedule"}
