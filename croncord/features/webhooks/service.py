"""Webhooks and ping URLs: secret URLs of a job, for programs that have no API token.

A webhook starts the job and reports the results of those runs, and allows nothing else. A ping URL receives
reports from an external job. Both act with their creator's permissions, so they stop working when the creator
can no longer run the job.
"""

import base64
import hmac
import logging
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from croncord.domain.auth.credentials import AddressPurpose, JobAddress
from croncord.domain.fields import read_fields
from croncord.domain.jobs.validation import look_alike_errors, name_errors
from croncord.domain.model import Job, Parameter
from croncord.domain.repository_webhook import RepositoryHook
from croncord.domain.runs.gates import GATES, Source, outside_dates, stopping_pause
from croncord.domain.runs.lifecycle import Reason
from croncord.errors import Conflict, FieldError, Forbidden, Invalid, NotFound
from croncord.features.webhooks.rate_limits import WebhookLimits
from croncord.features.webhooks.repository_events import PAYLOAD_PARAMETER, RepositoryEvent
from croncord.features.webhooks.repository_filters import (
    default_events,
    filter_errors,
    filter_warnings,
)
from croncord.features.webhooks.results import Links, webhook_result
from croncord.operations import Json
from croncord.operations import webhooks as ops
from croncord.service import Services
from croncord.service.auth.approval_permissions import require_ping_url
from croncord.service.auth.job_permissions import webhook_problem
from croncord.service.auth.rbac import Caller
from croncord.service.auth.sessions import derive
from croncord.service.auth.throttle import Throttle, address_throttle_key
from croncord.service.auth.users import sha256
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.lookup import find_job
from croncord.service.runs.input_files import Files, InputFile
from croncord.service.state_client import caller_check
from croncord.state.webhooks import PutJobAddress, WithdrawJobAddress

_PURPOSE: Final = "the end of a run"
_KEY_BYTES = 24
_PATHS: Final[Mapping[AddressPurpose, str]] = MappingProxyType(
    {"start": "/api/v1/start", "report": "/api/v1/ping"}
)
_KEY_CHARACTERS_MAX: Final = 128
_log = logging.getLogger(__name__)


class Started(NamedTuple):
    """A run that a webhook started."""

    run_id: str
    proof: str
    """Token that authorizes polling the run's status."""


class Webhook(NamedTuple):
    """A webhook whose URL a request has presented."""

    job_id: str
    address: JobAddress
    parameters: tuple[Parameter, ...]
    secret: str
    """The secret shared with GitHub or GitLab; empty for a generic webhook."""


class WebhookService:
    """Manages webhooks and ping URLs, and starts jobs for webhook requests."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._access = services.access
        self._jobs = services.jobs
        self._runs = services.runs
        self._flows = services.flows
        self._throttle = Throttle(services.state_client.clock)
        self._limits = WebhookLimits(services.state_client, services.policy)

    # Management, for callers who can run the job

    @implements(ops.LIST_WEBHOOKS)
    async def list_all(self, caller: Caller, ref: ops.JobWebhooks) -> ops.JobAddressList:
        """Return a job's webhooks and ping URLs without their keys, oldest first."""
        state = await self._state_client.read()
        job = find_job(state, caller, ref.job, "run")
        return ops.JobAddressList(
            items=[self._view(job, it) for it in state.addresses.get(job.id, ())]
        )

    async def create(
        self, caller: Caller, ref: str, fields: Json, site: str
    ) -> ops.NewJobAddressAnswer:
        """Create a webhook or ping URL. Only this response contains its `url` and `secret`.

        `site` is the base URL.
        A ping URL also needs the permission to edit, because a ping records a result and starts
        downstream jobs.
        """
        job = find_job(await self._state_client.read(), caller, ref, "run")
        wanted = read_fields(ops.NewJobAddress, fields)
        if wanted.purpose == "report":
            require_ping_url(caller, job)
        name = wanted.name
        if errors := [*name_errors(name), *look_alike_errors(name), *_option_errors(wanted)]:
            raise Invalid(errors)
        address_id = secrets.token_hex(6)
        key = next(self._repeatable_keys(address_id), secrets.token_urlsafe(_KEY_BYTES))
        hook = None
        if wanted.sender != "generic":
            hook = RepositoryHook(
                sender=wanted.sender,
                salt=secrets.token_urlsafe(24),
                events=wanted.events or default_events(wanted.sender, wanted.branches),
                branches=wanted.branches,
            )
            if errors := filter_errors(hook):
                raise Invalid(errors)
        created: JobAddress = await self._state_client.propose(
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
                    respect_pauses=wanted.respect_pauses,
                    repository=hook,
                ),
            ),
        )
        if created.id != address_id:
            key = self._original_key(created)
        url = f"{site}{_PATHS[wanted.purpose]}/{job.id}/{key}"
        return ops.NewJobAddressAnswer.of(
            self._view(job, created), url=url, secret=_shared_secret(created, key)
        )

    def _repeatable_keys(self, address_id: str) -> Iterator[str]:
        for secret in self._state_client.repeatable_secrets(address_id):
            yield base64.urlsafe_b64encode(secret[:_KEY_BYTES]).decode()

    def _original_key(self, created: JobAddress) -> str:
        """Derive the key of an earlier attempt again, because only its hash is stored."""
        for key in self._repeatable_keys(created.id):
            if sha256(key) == created.sha256:
                return key
        raise Conflict(
            f"{created.name!r} was already created, but its URL cannot be returned because the "
            "cluster secret has changed since",
            hint="Revoke it, and create it again with a new idempotency key.",
        )

    @implements(ops.REVOKE_WEBHOOK)
    async def revoke(self, caller: Caller, ref: ops.WebhookRef) -> None:
        job = find_job(await self._state_client.read(), caller, ref.job, "run")
        await self._state_client.propose(
            lambda at: WithdrawJobAddress(
                at=at, by=caller.name, job_id=job.id, address_id=ref.address
            )
        )

    def _view(self, job: Job, address: JobAddress) -> ops.JobAddressView:
        creator = self._access.maker(address.created_by, address.created_at)
        hook = address.repository
        return ops.JobAddressView.of(
            address,
            problem=webhook_problem(job, address, creator),
            sender=hook.sender if hook else "generic",
            events=list(hook.events) if hook else [],
            branches=list(hook.branches) if hook else [],
            warnings=list(self._warnings(hook)) if hook else [],
        )

    def _warnings(self, hook: RepositoryHook) -> Iterator[str]:
        yield from filter_warnings(hook)

    # Requests to a webhook or ping URL

    async def webhook(self, job_id: str, key: str, remote: str) -> Webhook:
        """Return the webhook of a URL. Call this before reading a body that may be large.

        Raises NotFound for a wrong key, Throttled after many, and Forbidden if the webhook's creator
        can no longer run the job.
        """
        address = await self.find(job_id, key, remote, "start")
        self.confirm(job_id, address)
        parameters = self._state_client.state.jobs[job_id].spec.parameters
        return Webhook(job_id, address, parameters, _shared_secret(address, key))

    async def start(
        self,
        webhook: Webhook,
        remote: str,
        *,
        environment: dict[str, str],
        parameters: Mapping[str, Any],
        files: Files,
        idempotency_key: str,
        event: Mapping[str, str] | None = None,
    ) -> Started:
        """Start the webhook's job. A repeated request with its idempotency key returns the first run."""
        job_id = webhook.job_id
        address = webhook.address
        caller = self.caller_of(job_id, address, remote)
        token = caller_check.set(lambda: self.confirm(job_id, address))
        try:
            run = await self._jobs.run(
                caller,
                job_id,
                environment=environment,
                parameters=parameters,
                files=files,
                idempotency_key=idempotency_key and _scoped_key(address, idempotency_key),
                address_id=address.id,
                event=event,
            )
        finally:
            caller_check.reset(token)
        return Started(run.id, _proof(address, run.id))

    async def start_for_event(
        self,
        webhook: Webhook,
        remote: str,
        event: RepositoryEvent,
        payload: InputFile,
        idempotency_key: str,
    ) -> Started:
        """Start the webhook's job for an authenticated GitHub or GitLab event.

        A delivery gets status 409 if the job's queue is full.
        """
        await self._limits.admit(webhook.job_id, webhook.address)
        wants_payload = any(it.name == PAYLOAD_PARAMETER for it in webhook.parameters)
        with handling_repetition():
            return await self.start(
                webhook,
                remote,
                event=event.variables(),
                environment={},
                parameters={},
                files={PAYLOAD_PARAMETER: payload} if wants_payload else {},
                idempotency_key=idempotency_key,
            )

    def why_paused(self, webhook: Webhook) -> str:
        """Return the pause, start date or end date that stops the webhook; empty if none does."""
        state = self._state_client.state
        job = state.jobs.get(webhook.job_id)
        if job is None or not webhook.address.respect_pauses:
            return ""
        gates = GATES[Source.PAUSABLE_WEBHOOK]
        if pause := stopping_pause(gates, job, is_cluster_paused=state.paused):
            paused = "job" if pause is Reason.PAUSED else "cluster"
            return f"the {paused} is paused; redeliver the event after it resumes"
        return outside_dates(job, self._state_client.now())

    async def outcome(
        self, job_id: str, started: Started, remote: str, site: str, *, workflow: bool
    ) -> ops.RunOutcome:
        """Return the result of a webhook request on all nodes, or that of its whole `workflow`.

        `site` is the base URL for links. Raises as `webhook` does.
        """
        run_id, proof = started
        guess = address_throttle_key(remote, run_id)
        self._throttle.check(guess.key)
        state = await self._state_client.read()
        for address in state.addresses.get(job_id, ()):
            if hmac.compare_digest(
                _proof(address, run_id).encode(), proof.encode(errors="replace")
            ):
                self._throttle.succeeded(guess.key)
                caller = self.caller_of(job_id, address, remote)
                self._runs.row(state, caller, run_id)  # NotFound after retention has deleted it
                links = Links(
                    again=f"{site}/api/v1/started/{job_id}/{run_id}/{proof}",
                    page=f"{site}/runs/{run_id}",
                )
                group = self._flows.group(run_id)
                steps = self._flows.workflow(run_id) if workflow else None
                return webhook_result(state, caller, run_id, links, group=group, workflow=steps)
        self._throttle.attempt(*guess)
        raise self._unknown_url(job_id, remote)

    async def find(self, job_id: str, key: str, remote: str, purpose: AddressPurpose) -> JobAddress:
        """Look up a webhook or ping URL by key, and apply its rate limit.

        A GitHub or GitLab delivery counts only after authentication and filtering. Raises NotFound,
        Throttled.
        """
        guess = address_throttle_key(remote, job_id)
        self._throttle.check(guess.key)
        state = await self._state_client.read()
        digest = sha256(key)
        for address in state.addresses.get(job_id, ()):
            if address.purpose == purpose and hmac.compare_digest(address.sha256, digest):
                self._throttle.succeeded(guess.key)
                if address.repository is None:
                    await self._limits.admit(job_id, address)
                return address
        self._throttle.attempt(*guess)
        raise self._unknown_url(job_id, remote)

    def _unknown_url(self, job_id: str, remote: str) -> NotFound:
        # In a mistyped URL, the key can be in the place of the job ID.
        job = job_id if job_id in self._state_client.state.jobs else "unknown job"
        _log.warning("address refused: %r from %s", job, remote, extra={"address": remote})
        return NotFound(
            "unknown webhook or ping URL", hint="The URL may have been revoked. Ask for a new URL."
        )

    def confirm(self, job_id: str, address: JobAddress) -> None:
        """Raise if the URL no longer works."""
        self.caller_of(job_id, address, "")

    def caller_of(self, job_id: str, address: JobAddress, remote: str) -> Caller:
        """Return the caller that the URL acts as. Raises Forbidden."""
        job = self._state_client.state.jobs.get(job_id)
        creator = self._access.maker(address.created_by, address.created_at)
        if (problem := webhook_problem(job, address, creator)) or creator is None:
            raise Forbidden(problem, hint="Ask a user with that permission to create a new URL.")
        name = f"address:{address.name}"
        return replace(
            creator, name=name, address=remote, scopes=("run",), token_user="", session=None
        )


def _option_errors(wanted: ops.NewJobAddress) -> Iterator[FieldError]:
    if wanted.purpose == "report":
        if wanted.sender != "generic":
            yield FieldError("sender", "applies only to webhooks, not to ping URLs")
        if wanted.respect_pauses:
            yield FieldError("respect_pauses", "applies only to webhooks, not to ping URLs")
    for field, globs in (("events", wanted.events), ("branches", wanted.branches)):
        if globs and wanted.sender == "generic":
            yield FieldError(field, "can be filtered only if the sender is GitHub or GitLab")
        elif bad := next((it for it in globs if " " in it or it.startswith("!")), None):
            message = f"{bad!r} is not valid: a pattern cannot contain spaces or begin with `!`"
            yield FieldError(field, message)


def _shared_secret(address: JobAddress, key: str) -> str:
    """Derive the secret from the stored salt and the URL's key, of which only a digest is stored.

    Neither a leaked URL nor a leaked backup reveals it, and a new cluster secret does not affect it.
    """
    hook = address.repository
    return derive(hook.salt.encode(), "webhook secret", key) if hook else ""


def _scoped_key(address: JobAddress, key: str) -> str:
    """Return a key that is unique to the webhook and valid exactly if the caller's key is."""
    scoped = f"{address.id}:{key}"
    fits_alone = len(key) <= _KEY_CHARACTERS_MAX < len(scoped) and key.isprintable()
    return f"{address.id}#{sha256(key)}" if fits_alone else scoped


def _proof(address: JobAddress, run_id: str) -> str:
    return derive(address.sha256.encode(), _PURPOSE, run_id)
