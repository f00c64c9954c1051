"""Health check of Vault. It never logs in, because a login can use up a secret ID."""

from http import HTTPStatus

import msgspec

from croncord.config.settings import Settings
from croncord.errors import StoreError
from croncord.node.secret_stores.vault_http import VaultHttp
from croncord.node.secret_stores.vault_reader import read_credential


class _SealStatus(msgspec.Struct):
    sealed: bool


async def vault_fault(settings: Settings, seconds: float) -> str:
    """Return why this node cannot read from Vault; empty if no cause is known."""
    http = VaultHttp(msgspec.structs.replace(settings, vault_namespace=""), seconds)
    try:
        if settings.vault_token_file:
            await read_credential(settings.vault_token_file, "vault_token_file")
        if settings.vault_secret_id_file:
            await read_credential(settings.vault_secret_id_file, "vault_secret_id_file")
        response = await http.get_without_token("sys/seal-status")
    except StoreError as error:
        return error.message
    if response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        return ""  # a proxy may allow only the paths of secrets
    try:
        status = msgspec.json.decode(response.body, type=_SealStatus)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return response.error().message
    return "Vault is sealed" if status.sealed else ""
