"""Reads KV secrets (versions 1 and 2) from Vault or OpenBao, with a token file or AppRole."""

import asyncio
from http import HTTPStatus
from pathlib import Path
from typing import Annotated, Final, TypeVar

import msgspec

from croncord.config.settings import Settings, read_key_file
from croncord.domain.auth.secret_reference import VaultReference
from croncord.errors import ConfigError, StoreError
from croncord.node.secret_stores.shared_calls import SharedCalls
from croncord.node.secret_stores.vault_http import CONNECTION_HINT, Response, VaultHttp

T = TypeVar("T")
_Fields = dict[str, msgspec.Raw]

_KV2_HINT: Final = " KV version 2 needs data/ after the mount, as in secret/data/shop/db."


class _Secret(msgspec.Struct):
    data: _Fields
    lease_id: str = ""
    """Only this shows a lease. KV version 1 has a `lease_duration` without one."""


class _Metadata(msgspec.Struct):
    version: int
    destroyed: bool


class _Version(msgspec.Struct):
    data: _Fields | None
    metadata: _Metadata


class _VersionedSecret(msgspec.Struct):
    data: _Version


class _Auth(msgspec.Struct):
    client_token: Annotated[str, msgspec.Meta(min_length=1)]


class _Login(msgspec.Struct):
    auth: _Auth


class VaultReader:
    """Keeps the AppRole token between reads, and nothing else."""

    def __init__(self, settings: Settings, seconds: float) -> None:
        """`seconds` limits a whole read, including logins and redirects."""
        self._settings = settings
        self._seconds = seconds
        self._http = VaultHttp(settings, seconds)
        self._reads = SharedCalls[_Fields](cancel_abandoned=True)
        self._token_requests = SharedCalls[str](cancel_abandoned=False)
        self._login_token = ""

    async def read(self, reference: VaultReference) -> str:
        """Return a text value as it is, and any other value as JSON. Raises StoreError."""
        path, key = reference
        # One request per path, so that a user name and its password are of the same version.
        fields = await self._reads.join_fresh(path, lambda: self._read_path(path))
        if key not in fields:
            raise StoreError(
                f"the Vault secret {path} has no key {key}",
                hint="Check the part of the reference after #. Keys are case-sensitive.",
            )
        value = bytes(fields[key])
        try:
            return msgspec.json.decode(value, type=str) if value[:1] == b'"' else value.decode()
        except (msgspec.DecodeError, UnicodeDecodeError):
            message = "the value is not valid UTF-8"
            raise StoreError(message, hint="Store binary data as Base64.") from None

    async def _read_path(self, path: str) -> _Fields:
        try:
            async with asyncio.timeout(self._seconds):
                token = await self._token()
                response = await self._http.get(path, token)
                # An expired token and a forbidden path give the same status.
                if response.status == HTTPStatus.FORBIDDEN:
                    response = await self._retry_denied(path, token, response)
        except TimeoutError:
            message = f"Vault did not respond within {self._seconds:g} s"
            raise StoreError(message, hint=CONNECTION_HINT) from None
        return _fields(path, response)

    async def _retry_denied(self, path: str, rejected: str, response: Response) -> Response:
        try:
            token = await self._token(rejected)
        except StoreError as error:
            message = f"{_denial(path, response)}, and {error.message}"
            raise StoreError(message, hint=error.hint) from None
        if token != rejected:
            response = await self._http.get(path, token)
        if response.status != HTTPStatus.FORBIDDEN:
            return response
        hint = (
            "Check that the AppRole's policy allows reading this path."
            if self._settings.vault_role_id
            else "Check that the token in vault_token_file has not expired, and that its policy "
            "allows reading this path."
        )
        raise StoreError(_denial(path, response), hint=hint + _kv2_hint(path))

    async def _token(self, rejected: str = "") -> str:
        if path := self._settings.vault_token_file:
            return await self._token_requests.join(
                None, lambda: read_credential(path, "vault_token_file")
            )
        # A rejected token stays until a login succeeds, because it may be valid for other paths.
        if self._login_token not in ("", rejected):
            return self._login_token
        return await self._token_requests.join(None, self._log_in)

    async def _log_in(self) -> str:
        path = self._settings.vault_secret_id_file
        assert path is not None, "checked with the settings"
        secret_id = await read_credential(path, "vault_secret_id_file")
        credentials = {"role_id": self._settings.vault_role_id, "secret_id": secret_id}
        response = await self._http.post("auth/approle/login", credentials)
        if response.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN):
            raise StoreError(
                f"Vault rejected the AppRole login ({response.cause})",
                hint="Check vault_role_id, that the secret ID in vault_secret_id_file has not "
                "expired, and that Vault has not locked the role after failed logins.",
            )
        login = _decoded(response, _Login)
        if response.status != HTTPStatus.OK or login is None:
            raise response.error()
        self._login_token = login.auth.client_token
        return self._login_token


async def read_credential(path: Path, setting: str) -> str:
    try:
        text = await asyncio.to_thread(read_key_file, path, setting)
    except ConfigError as error:
        raise StoreError(error.message, hint=error.hint) from None
    # `jq` without `-r` leaves the quotes.
    credential = text[1:-1] if text.startswith('"') and text.endswith('"') else text
    if len(credential.split()) != 1 or not credential.isprintable() or credential.startswith("{"):
        problem = "contains more than the credential" if credential else "is empty"
        raise StoreError(
            f"{setting}: {path} {problem}",
            hint="Save only the value, as `vault` prints it with -field=token or -field=secret_id.",
        )
    return credential


def _fields(path: str, response: Response) -> _Fields:
    versioned = _decoded(response, _VersionedSecret) if "/data/" in path else None
    if response.status == HTTPStatus.NOT_FOUND and versioned is not None:
        metadata = versioned.data.metadata
        subject = f"version {metadata.version} of the Vault secret {path}"
        if metadata.destroyed:
            raise StoreError(f"{subject} was destroyed", hint="Write a new version.")
        hint = "Write a new version, or restore it with `vault kv undelete`."
        raise StoreError(f"{subject} was deleted", hint=hint)
    if response.status == HTTPStatus.NOT_FOUND:
        raise StoreError(f"Vault has no secret at {path}", hint="Check the path." + _kv2_hint(path))
    secret = _decoded(response, _Secret)
    if response.status != HTTPStatus.OK or secret is None:
        raise response.error()
    if secret.lease_id:
        raise StoreError(
            f"the Vault secret {path} has a lease, which could expire during the run",
            hint="Use a KV secret or a static role, or request dynamic credentials in the script.",
        )
    return secret.data if versioned is None else versioned.data.data or {}


def _decoded(response: Response, shape: type[T]) -> T | None:
    """Return the body if it has that shape. The decoder's error is dropped: it can quote a value."""
    try:
        return msgspec.json.decode(response.body, type=shape)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None


def _denial(path: str, response: Response) -> str:
    return f"Vault denied access to {path} ({response.cause})"


def _kv2_hint(path: str) -> str:
    return "" if "/data/" in path else _KV2_HINT
