"""Secret addresses of a job, for pipelines and other programs that have no token.

Who has one that starts the job may do so with values and see how those runs ended, and nothing else. One for
reports takes word of a job that runs elsewhere. Both are used on behalf of who made them, so they are worth
nothing once they may not run the job any more.
"""

import hmac
import logging
import secrets
from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from croncord.domain.credentials import AddressPurpose, JobAddress
from croncord.domain.fields import read_fields, write_fields
from croncord.domain.model import Job, Name, Parameter, Value
from croncord.domain.run import Run
from croncord.domain.validation import look_alike_errors, name_errors
from croncord.errors import Forbidden, Invalid, NotFound
from croncord.service.access import AccessService
from croncord.service.caller import Caller
from croncord.service.given_files import Files
from croncord.service.jobs import JobService
from croncord.service.lookup import find_job
from croncord.service.people import sha256
from croncord.service.runs import RunService
from croncord.service.sessions import derive
from croncord.service.state_client import StateClient, caller_check
from croncord.service.throttle import Throttle, guess_from
from croncord.service.views import Json, Rows, Time, View
from croncord.state.access_commands import PutJobAddress, WithdrawJobAddress

_PURPOSE: Final = "the end of a run"
_PATHS: Final[Mapping[AddressPurpose, str]] = MappingProxyType(
    {"start": "/api/v1/start", "report": "/api/v1/ping"}
)
_log = logging.getLogger(__name__)


class NewJobAddress(Value, frozen=True, kw_only=True):
    """Request to create a webhook (`purpose` is `start`) or a ping URL (`purpose` is `report`) for a job."""

    name: Name
    """What it is for: `gitlab`."""
    purpose: AddressPurpose = "start"


class JobAddressView(View, frozen=True, kw_only=True):
    """A webhook or ping URL of a job. The secret key is not included."""

    id: str
    name: str
    created_at: Time
    created_by: str
    purpose: AddressPurpose
    used_at: Time | None
    begun_at: Time | None
    """When a run elsewhere began whose end was not reported yet."""
    problem: str
    """Why it does nothing now; empty while it does."""


class RunOutcome(View, frozen=True, kw_only=True):
    """Status of a run that a webhook started.

    Poll the URL in `again` for updates. `page` links to the run in the web UI.
    """

    run: str
    job: str
    state: str
    ended: bool
    """Whether nothing more will happen to it."""
    exit_code: int | None
    signal: int | None
    outputs: dict[str, str]
    """Values that the script reported with `::output`."""
    metrics: dict[str, float]
    again: str
    """The address to look again. It tells of this run and starts nothing."""
    page: str
    """The run's page, for people who may see the job."""


class Started(NamedTuple):
    """A run that was started through an address."""

    run_id: str
    proof: str
    """Lets who has it ask how the run does."""


class JobAddressService:
    """Keeps secret addresses of jobs, and starts jobs through them."""

    def __init__(
        self, state_client: StateClient, access: AccessService, jobs: JobService, runs: RunService
    ) -> None:
        self._state_client = state_client
        self._access = access
        self._jobs = jobs
        self._runs = runs
        self._throttle = Throttle(state_client.clock)

    # For who may run the job

    async def list(self, caller: Caller, ref: str) -> Rows:
        """Return the addresses of a job, without their keys, oldest first."""
        agreed = await self._state_client.read()
        job = find_job(agreed, caller, ref, "run")
        return [self._view(job, address) for address in agreed.addresses.get(job.id, ())]

    async def create(self, caller: Caller, ref: str, fields: Json, site: str) -> Json:
        """Make an address; its `url` is in this answer and nowhere else.

        `site` is where our paths begin.
        """
        job = find_job(await self._state_client.read(), caller, ref, "run")
        wanted = read_fields(NewJobAddress, fields)
        name = wanted.name
        if errors := [*name_errors(name), *look_alike_errors(name)]:
            raise Invalid(errors)
        key, address_id = secrets.token_urlsafe(24), secrets.token_hex(6)
        made: JobAddress = await self._state_client.propose(
            lambda at: PutJobAddress(
                at=at,
                by=caller.name,
                job_id=job.id,
                made=JobAddress(
                    id=address_id,
                    name=name,
                    sha256=sha256(key),
                    created_at=at,
                    created_by=caller.name,
                    purpose=wanted.purpose,
                ),
            ),
            draws_secret=True,
        )
        view = self._view(job, made)
        return view | {"url": f"{site}{_PATHS[wanted.purpose]}/{job.id}/{key}"}

    async def withdraw(self, caller: Caller, ref: str, address_id: str) -> None:
        """Make an address worthless. Raises NotFound."""
        job = find_job(await self._state_client.read(), caller, ref, "run")
        await self._state_client.propose(
            lambda at: WithdrawJobAddress(
                at=at, by=caller.name, job_id=job.id, address_id=address_id
            )
        )

    def _view(self, job: Job, address: JobAddress) -> Json:
        maker = self._access.maker(address.created_by, address.created_at)
        may_run = maker is not None and maker.may_job("run", job.spec.tags)
        problem = "" if may_run else _problem(address)
        fields: Json = write_fields(JobAddressView.of(address, problem=problem))
        return fields

    # For who has an address

    async def asks_for(self, job_id: str, key: str, remote: str) -> tuple[Parameter, ...]:
        """Return what the job of that address asks for: before a body is read that may be large.

        Raises as `start` does.
        """
        address = await self.find(job_id, key, remote, "start")
        self.confirm(job_id, address)
        return self._state_client.state.jobs[job_id].spec.parameters

    async def start(
        self,
        job_id: str,
        key: str,
        remote: str,
        *,
        environment: dict[str, str] | None = None,
        parameters: Mapping[str, Any] | None = None,
        files: Files | None = None,
        idempotency_key: str = "",
    ) -> Started:
        """Start the job of that address; the same idempotency key gives the first run.

        Raises NotFound for a wrong key and Throttled after many, Forbidden when who made the address
        may not run the job any more.
        """
        address = await self.find(job_id, key, remote, "start")
        token = caller_check.set(lambda: self.confirm(job_id, address))
        try:
            run = await self._jobs.run(
                self.caller_of(job_id, address, remote),
                job_id,
                environment=environment,
                parameters=parameters,
                files=files,
                idempotency_key=idempotency_key and f"{address.id}:{idempotency_key}",
                address_id=address.id,
            )
        finally:
            caller_check.reset(token)
        return Started(run["id"], _proof(address, run["id"]))

    async def outcome(self, job_id: str, started: Started, remote: str, site: str) -> Json:
        """Say how a run does that was started through an address of the job.

        `site` is where our paths begin. Raises as `start` does.
        """
        run_id, proof = started
        guess = guess_from(remote, run_id)
        self._throttle.attempt(*guess)
        agreed = await self._state_client.read()
        for address in agreed.addresses.get(job_id, ()):
            if hmac.compare_digest(
                _proof(address, run_id).encode(), proof.encode(errors="replace")
            ):
                self._throttle.succeeded(guess.key)
                run = self._runs.row(agreed, self.caller_of(job_id, address, remote), run_id)
                return _outcome(run, site, proof)
        raise _refused(run_id, remote)

    async def find(self, job_id: str, key: str, remote: str, purpose: AddressPurpose) -> JobAddress:
        """Return the address with that key. Raises NotFound, Throttled."""
        guess = guess_from(remote, job_id)
        self._throttle.attempt(*guess)
        agreed, digest = await self._state_client.read(), sha256(key)
        for address in agreed.addresses.get(job_id, ()):
            if address.purpose == purpose and hmac.compare_digest(address.sha256, digest):
                self._throttle.succeeded(guess.key)
                return address
        raise _refused(job_id, remote)

    def confirm(self, job_id: str, address: JobAddress) -> None:
        """Raise when the address starts nothing any more."""
        self.caller_of(job_id, address, "")

    def caller_of(self, job_id: str, address: JobAddress, remote: str) -> Caller:
        """Return as whom the address starts its job. Raises Forbidden, NotFound."""
        job = self._state_client.state.jobs.get(job_id)
        maker = self._access.maker(address.created_by, address.created_at)
        if job is None or maker is None or not maker.may_job("run", job.spec.tags):
            raise Forbidden(
                _problem(address),
                hint="Ask a user who is allowed to run the job to create a new URL.",
            )
        name = f"address:{address.name}"
        return replace(maker, name=name, address=remote, scopes=("run",), session=None)


def _problem(address: JobAddress) -> str:
    return f"this URL was created by {address.created_by}, who is no longer allowed to run the job"


def _proof(address: JobAddress, run_id: str) -> str:
    return derive(address.sha256.encode(), _PURPOSE, run_id)


def _outcome(run: Run, site: str, proof: str) -> Json:
    view = RunOutcome.of(
        run,
        run=run.id,
        ended=not run.is_open,
        outputs=run.messages.outputs,
        metrics=run.messages.metrics,
        again=f"{site}/api/v1/started/{run.job_id}/{run.id}/{proof}",
        page=f"{site}/runs/{run.id}",
    )
    fields: Json = write_fields(view)
    return fields


def _refused(what: str, remote: str) -> NotFound:
    _log.warning("address refused: %r from %s", what[:64], remote, extra={"address": remote})
    return NotFound(
        "unknown webhook or ping URL", hint="The URL may have been revoked. Ask for a new URL."
    )
