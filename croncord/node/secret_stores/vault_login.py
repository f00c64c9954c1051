"""Logs in to Vault with an AppRole or a Kubernetes service account, and backs off when rejected.

A rejected secret ID waits for the first full or half hour (UTC) that is at least 16 minutes away,
also across restarts. A rejected Kubernetes login and a locked role wait 15 seconds. A change of the
credential file ends either wait.
"""

import asyncio
import hashlib
import math
import time
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import Annotated, Final

import msgspec

from croncord.config.local_files import read_key_file
from croncord.config.settings import SERVICE_ACCOUNT_TOKEN, Settings
from croncord.errors import ConfigError, StoreError
from croncord.node.secret_stores.vault_http import VaultHttp, retried
from croncord.node.secret_stores.vault_state import Rejection, VaultState
from croncord.storage.file_modes import chown_hint

BACK_OFF_SECONDS: Final = 15.0
"""After a rejection that does not count toward Vault's user lockout."""
_COUNTER_RESET_SECONDS: Final = 16 * 60
"""By default, Vault forgets a role's failed logins after 15 minutes without one."""
_SLOT_SECONDS: Final = 30 * 60
"""All nodes retry at the same times. Otherwise their failures would keep the counter running."""
_REJECTED: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
_ACCESS_HINTS: Final = {
    "vault_token_file": "Add the daemon's user to the file's group, and restart the node. chown "
    "does not last, because Vault Agent recreates its sink with mode 0640.",
    "vault_kubernetes_token_file": "Set fsGroup in the pod's security context.",
}


class Auth(msgspec.Struct):
    client_token: Annotated[str, msgspec.Meta(min_length=1)]
    lease_duration: int = 0
    renewable: bool = False
    num_uses: int = 0


class AuthResponse(msgspec.Struct):
    auth: Auth


class VaultLogin:
    """The node's login method. Its methods raise StoreError."""

    def __init__(self, settings: Settings, http: VaultHttp, state: VaultState) -> None:
        self._settings = settings
        self._http = http
        self._state = state
        self.is_approle = bool(settings.vault_role_id)
        self._role = settings.vault_role_id or settings.vault_kubernetes_role
        default_mount = "approle" if self.is_approle else "kubernetes"
        self._path = f"auth/{settings.vault_auth_mount.rstrip('/') or default_mount}/login"
        self.name = hashlib.sha256(f"{self._path} {self._role}".encode()).hexdigest()
        """Changes with the settings."""

    async def credential(self) -> str:
        if path := self._settings.vault_secret_id_file:
            return await read_credential(path, "vault_secret_id_file")
        path = self._settings.vault_kubernetes_token_file or SERVICE_ACCOUNT_TOKEN
        return await read_credential(path, "vault_kubernetes_token_file")

    async def log_in(self, *, is_needed: bool) -> Auth:
        """Only a login that `is_needed` sends an invalid secret ID again, after its back-off."""
        credential = await self.credential()
        digest = hashlib.sha256(f"{self.name} {credential}".encode()).hexdigest()
        earlier = self._state.rejection
        if earlier is not None and earlier.digest == digest:
            # A longer wait than any back-off means that the clock was set back.
            is_early = 0 < earlier.retry_at - time.time() <= _COUNTER_RESET_SECONDS + _SLOT_SECONDS
            if is_early or (earlier.counts_for_lockout and not is_needed):
                raise self._error(earlier)
        keys = ("role_id", "secret_id") if self.is_approle else ("role", "jwt")
        body = dict(zip(keys, (self._role, credential), strict=True))
        hidden = [credential, self._settings.vault_role_id]
        response = await retried(lambda: self._http.send("POST", self._path, "", body, hidden))
        if response.status in _REJECTED or response.rejects_secret_id:
            # 403 is the response for a role that is already locked, or a wrong mount.
            counts = self.is_approle and response.status != HTTPStatus.FORBIDDEN
            retry_at = _next_slot() if counts else time.time() + BACK_OFF_SECONDS
            rejection = self._state.rejection = Rejection(digest, response.cause, retry_at, counts)
            await self._state.save_or_warn()
            raise self._error(rejection)
        login = response.decoded(AuthResponse)
        if response.status != HTTPStatus.OK or login is None:
            raise response.error()
        self._state.rejection = None
        return login.auth

    def _error(self, rejection: Rejection) -> StoreError:
        if not self.is_approle:
            return StoreError(
                f"Vault rejected the Kubernetes login ({rejection.cause})",
                hint="Check vault_kubernetes_role and vault_auth_mount, the role's service account, "
                "namespace and audience, and that Vault may call the TokenReview API.",
            )
        message = f"Vault rejected the AppRole login ({rejection.cause})"
        if not rejection.counts_for_lockout:
            return StoreError(
                message,
                hint="Check vault_auth_mount, and whether failed logins have locked the role: "
                "`vault read sys/locked-users`.",
            )
        return StoreError(
            f"{message}; the node tries again when vault_secret_id_file changes, or at "
            f"{datetime.fromtimestamp(rejection.retry_at, UTC):%H:%M} UTC",
            hint="Check vault_role_id, and write a new secret ID to that file.",
        )


def _next_slot() -> float:
    return math.ceil((time.time() + _COUNTER_RESET_SECONDS) / _SLOT_SECONDS) * _SLOT_SECONDS


async def read_credential(path: Path, setting: str) -> str:
    text = await asyncio.to_thread(_read_file, path, setting)
    # `jq` without `-r` leaves the quotes.
    credential = text[1:-1] if text.startswith('"') and text.endswith('"') else text
    if len(credential.split()) != 1 or not credential.isprintable() or credential.startswith("{"):
        problem = "contains more than the credential" if credential else "is empty"
        raise StoreError(
            f"{setting}: {path} {problem}",
            hint="Save only the value, as `vault` prints it with -field=token or -field=secret_id.",
        )
    return credential


def _read_file(path: Path, setting: str) -> str:
    try:
        return read_key_file(path, setting)
    except ConfigError as error:
        hint = _ACCESS_HINTS.get(setting, error.hint) if chown_hint(path) else error.hint
        raise StoreError(error.message, hint=hint) from None
