"""Secret management. Values are passed to runs and never returned by the API."""

from collections.abc import Iterable
from datetime import datetime
from typing import Annotated

import msgspec

from croncord.clock.pacing import paced
from croncord.domain.auth.credentials import Secret
from croncord.domain.auth.secret_reference import parse_reference
from croncord.domain.capabilities import capability_for, setting_for
from croncord.domain.fields import read_fields
from croncord.domain.jobs.validation import environment_errors
from croncord.errors import FieldError, Invalid, NotReady
from croncord.features.secrets import operations as ops
from croncord.features.secrets.checks import SecretChecks, placement_warning
from croncord.features.secrets.key_rotation import reseal
from croncord.operations import Input
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_tags
from croncord.service.implements import implements
from croncord.service.job_references import job_names_by
from croncord.service.lookup import may_use_secret
from croncord.state.secrets import DeleteSecret, PutSecret

CHARACTERS_MIN = 4
"""Shorter values would match too often to be masked in logs."""


class SecretService:
    """Lists, sets, checks, deletes and re-encrypts secrets."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._vault = services.vault
        self._checks = services.get(SecretChecks)

    @implements(ops.LIST_SECRETS)
    async def list_secrets(self, caller: Caller, _: Input) -> ops.SecretList:
        """Return the metadata of the secrets that the caller's jobs may use, sorted by name."""
        caller.require_some_job("edit")
        state = await self._state_client.read()
        usable = [it for _, it in sorted(state.secrets.items()) if may_use_secret(caller, it)]
        return ops.SecretList(items=await self._views(caller, *usable))

    @implements(ops.PUT_SECRET)
    async def put(self, caller: Caller, request: ops.SecretDefinition) -> ops.SecretView:
        """Create a secret or replace its value or reference.

        Runs that have started keep the old value. Tags change only if the request specifies them.
        """
        caller.require("admin")
        if self._vault is None:
            raise NotReady("this node has no encryption key, so it cannot store secrets")
        name = request.secret
        body = read_fields(ops.SecretBody, request.body)
        errors = _name_errors(name) + _source_errors(body)
        if body.all_jobs and body.tags:
            errors.append(FieldError("all_jobs", "cannot be combined with `tags`"))
        if errors:
            raise Invalid(errors)
        await self._state_client.read()
        sealed = b""
        key_id = ""
        if body.value is not None:
            sealed = self._vault.seal(name, body.value)
            key_id = self._vault.key_id

        def command(at: datetime) -> PutSecret:
            old = self._state_client.state.secrets.get(name)
            kept = old.tags if old is not None and not body.all_jobs else ()
            secret = Secret(
                name=name,
                sealed=sealed,
                key_id=key_id,
                reference=body.reference or "",
                tags=body.tags or kept,
                updated_at=at,
                updated_by=caller.name,
            )
            return PutSecret(at=at, by=caller.name, secret=secret)

        secret: Secret = await self._state_client.propose(command)
        (view,) = await self._views(caller, secret)
        if not secret.reference or view.warning:
            return view
        warning = await placement_warning(self._state_client.state, secret)
        return msgspec.structs.replace(view, warning=warning)

    @implements(ops.CHECK_SECRET)
    async def check(self, caller: Caller, request: ops.SecretCheck) -> ops.SecretCheckReport:
        caller.require("admin")
        return await self._checks.check(request.secret, request.body.node)

    @implements(ops.DELETE_SECRET)
    async def delete(self, caller: Caller, request: ops.SecretDeletion) -> None:
        """Delete a secret. Raises NotFound, or Conflict if a job uses it and `force` is false."""
        caller.require("admin")
        await self._state_client.propose(
            lambda at: DeleteSecret(at=at, by=caller.name, name=request.secret, force=request.force)
        )

    @implements(ops.RESEAL_SECRETS)
    async def reseal(self, caller: Caller, _: Input) -> ops.ResealReport:
        return await reseal(self._state_client, self._vault, caller)

    async def _views(self, caller: Caller, *secrets: Secret) -> list[ops.SecretView]:
        if not secrets:
            return []
        jobs = await job_names_by(self._state_client.state, caller, lambda spec: spec.secrets)
        nodes = [it for it in self._state_client.state.nodes.values() if it.runs_jobs]
        available = {capability for node in nodes for capability in node.capabilities}
        return [
            self._view(caller, it, jobs.get(it.name, ()), _warning(it, available))
            async for it in paced(secrets)
        ]

    def _view(
        self, caller: Caller, secret: Secret, jobs: Iterable[str], warning: str
    ) -> ops.SecretView:
        has_key = self._vault is not None and self._vault.opens(secret.key_id)
        return ops.SecretView.of(
            secret,
            tags=[tag for tag in secret.tags if sees_tags(caller, [tag])],
            jobs=[*jobs],
            is_readable=not warning if secret.reference else has_key,
            source=secret.reference.partition(":")[0] or "stored",
            reference=secret.reference if caller.may("admin") else "",
            warning=warning,
        )


def _warning(secret: Secret, available: set[str]) -> str:
    if not secret.reference or (capability := capability_for(secret.reference)) in available:
        return ""
    return f"no node that runs jobs has the setting {setting_for(capability)}"


def _name_errors(name: str) -> list[FieldError]:
    try:
        msgspec.convert({"name": name}, _Named)
    except msgspec.ValidationError:
        message = (
            "must be a valid environment variable name: at most 128 letters, digits and "
            "underscores, not starting with a digit"
        )
        return [FieldError("name", message)]
    return [FieldError("name", error.message) for error in environment_errors({name: ""})]


class _Named(msgspec.Struct):
    name: Annotated[str, msgspec.Meta(max_length=128, pattern=r"^[A-Za-z_][A-Za-z0-9_]*$")]


def _source_errors(body: ops.SecretBody) -> list[FieldError]:
    if body.reference is None:
        if body.value is None:
            return [FieldError("value", "is required, unless `from` refers to an external secret")]
        return _value_errors(body.value)
    if body.value is not None:
        return [FieldError("from", "cannot be combined with a value; give only one of them")]
    try:
        parse_reference(body.reference)
    except ValueError as error:
        return [FieldError("from", str(error))]
    return []


def _value_errors(value: str) -> list[FieldError]:
    if len(value.strip()) < CHARACTERS_MIN:
        message = (
            f"must be at least {CHARACTERS_MIN} characters long; shorter values cannot be masked "
            "in logs"
        )
        return [FieldError("value", message)]
    return [FieldError("value", it.message) for it in environment_errors({"value": value})]
