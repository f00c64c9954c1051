"""The encrypted credential of a source, which is valid for only one server."""

from croncord.domain.source_model import SOURCE_ACTOR, Source, SourceCredential, SourceSpec
from croncord.errors import FieldError, Invalid, NotReady, StoreError
from croncord.features.sources.git import GitError, Remote
from croncord.features.sources.git_remote import checked_remote, parse_repository
from croncord.features.sources.operations import SourceBody
from croncord.protocol.ports import Vault


def stored_remote(vault: Vault | None, source: Source) -> Remote:
    """Return the source's repository with its decrypted credential. Raises GitError."""
    return _remote(source.spec, source.spec.known_hosts, _decrypted(vault, source))


def new_remote(vault: Vault | None, body: SourceBody, old: Source | None) -> Remote:
    """Validate new settings, together with what they keep of the old ones. Raises Invalid."""
    credential = {"password": body.password, "ssh_key": body.ssh_key}
    if body.remove_credential and any(credential.values()):
        raise Invalid([FieldError("remove_credential", "cannot be combined with a new credential")])
    is_same_server = old is not None and _server(old.spec) == _server(body)
    if old and old.credential and keeps_credential(body):
        if not is_same_server:
            message = "is on another server than the stored credential was given for"
            hint = "Give a credential for the new server, or remove the stored one."
            raise Invalid([FieldError("repository", message)], hint=hint)
        try:
            credential = _decrypted(vault, old)
        except GitError as error:
            field_error = FieldError(old.credential.kind, error.message)
            raise Invalid([field_error], hint=error.hint) from None
    known_hosts = body.known_hosts or (old.spec.known_hosts if old and is_same_server else "")
    return checked_remote(_remote(body, known_hosts, credential))


def keeps_credential(body: SourceBody) -> bool:
    return not (body.password or body.ssh_key or body.remove_credential)


def encrypted(vault: Vault | None, name: str, remote: Remote) -> SourceCredential | None:
    value = remote.password or remote.ssh_key
    if not value:
        return None
    vault = _required(vault)
    return SourceCredential(
        kind="password" if remote.password else "ssh_key",
        sealed=vault.seal(SOURCE_ACTOR + name, value),
        key_id=vault.key_id,
    )


def _decrypted(vault: Vault | None, source: Source) -> dict[str, str]:
    if (credential := source.credential) is None:
        return {}
    try:
        return {credential.kind: _required(vault).open(source.actor, credential.sealed)}
    except StoreError:
        raise GitError(
            "the stored credential cannot be decrypted, because the cluster secret has changed",
            "Set it again with --password-file or --ssh-key-file.",
        ) from None


def _required(vault: Vault | None) -> Vault:
    if vault is None:
        raise NotReady("this node has no encryption key, so it cannot use git credentials")
    return vault


def _remote(spec: SourceSpec, known_hosts: str, credential: dict[str, str]) -> Remote:
    return Remote(
        repository=spec.repository,
        branch=spec.branch,
        path=spec.path,
        known_hosts=known_hosts,
        **credential,
    )


def _server(spec: SourceSpec) -> tuple[str, str, int]:
    address = parse_repository(spec.repository)
    return address.scheme, address.host.lower(), address.port
