"""The directory of CA and node certificates that `croncord cluster init-tls` manages.

It contains `ca.pem`, `ca.key`, `NODE/cert.pem` and `NODE/key.pem`. Existing files that are still
valid are kept. All files have mode 0600.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import Literal

import msgspec
from cryptography import x509

from croncord.domain.model import Name
from croncord.errors import ConfigError
from croncord.storage.private_file import write_private
from croncord.tls import EXPIRED_HINT
from croncord.tls.authority import (
    Authority,
    hosts_of,
    is_signed_by,
    issue,
    new_authority,
    nodes_of,
    read_authority,
    with_own_hosts,
)


class NodeCertRequest(msgspec.Struct, frozen=True):
    """A request for a node certificate."""

    name: str
    hosts: tuple[str, ...] = ()
    """The node's host names and IP addresses. Empty keeps those of its current certificate."""


class NodeFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The certificate of a node, and whether it is new."""

    name: str
    outcome: Literal["made", "kept", "renewed"]
    hosts: tuple[str, ...]
    expires_at: datetime
    certificate: str
    key: str
    """`certificate` and `key` are file paths."""


class Directory:
    """The files of one cluster. All methods raise ConfigError."""

    def __init__(self, path: Path, at: datetime) -> None:
        """Load or create the CA in `path`. `at` is the current time."""
        self._path = path
        self._at = at
        self.ca = path / "ca.pem"
        self.ca_key = path / "ca.key"
        self.made_authority = False
        try:
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._authority = self._open_authority()
        except OSError as error:
            raise ConfigError(
                f"dir: {error.filename}: {error.strerror}",
                hint="Choose another directory with --dir.",
            ) from None

    def _open_authority(self) -> Authority:
        if not self.ca.exists() and not self.ca_key.exists():
            authority = new_authority(self._at)
            write_private(self.ca_key, authority.key_pem)
            write_private(self.ca, authority.pem)
            self.made_authority = True
            return authority
        for path in (self.ca, self.ca_key):
            if not path.exists():
                raise ConfigError(
                    f"dir: the CA is incomplete: {path} is missing",
                    hint="Restore the missing file. Issuing certificates requires both ca.pem and ca.key. If you "
                    "cannot restore the file, create a new CA with a different --dir; all nodes then need new certificates.",
                )
        try:
            authority = read_authority(self.ca.read_bytes(), self.ca_key.read_bytes())
        except (ValueError, TypeError) as error:  # TypeError: the key has a passphrase
            raise ConfigError(f"dir: {self.ca} and {self.ca_key}: {error}") from None
        if authority.certificate.not_valid_after_utc <= self._at:
            raise ConfigError(
                f"dir: the CA certificate {self.ca} has expired",
                hint=EXPIRED_HINT,
            )
        return authority

    def names(self) -> list[str]:
        """Return the nodes that have a certificate here."""
        return sorted(path.parent.name for path in self._path.glob("*/cert.pem"))

    def provide(
        self,
        requests: Sequence[NodeCertRequest],
        *,
        renew: bool = False,
        days_left: int = 0,
        days: int,
    ) -> list[NodeFiles]:
        """Ensure that each node has a certificate. New ones are valid for `days`.

        A certificate that expires within `days_left` days is renewed. With `renew`, all are.
        """
        for request in requests:
            _check_name(request.name)
        return [self._provide(request, days_left, days, renew=renew) for request in requests]

    def _provide(
        self, request: NodeCertRequest, days_left: int, days: int, *, renew: bool
    ) -> NodeFiles:
        folder = self._path / request.name
        certificate = folder / "cert.pem"
        key = folder / "key.pem"
        present = self._present(certificate, key, request.name)
        hosts = with_own_hosts(request.hosts or (hosts_of(present) if present else ()))
        outcome: Literal["made", "kept", "renewed"] = "made" if present is None else "renewed"
        if present is not None and not renew:
            if set(hosts_of(present)) != set(hosts):
                raise ConfigError(
                    f"{certificate} is valid for {', '.join(hosts_of(present))}, but you requested {', '.join(hosts)}",
                    hint="Use --renew to issue a new certificate.",
                )
            if present.not_valid_after_utc > self._at + timedelta(days=days_left):
                outcome = "kept"
        if outcome == "kept":
            assert present is not None
        else:
            present = self._issue(request.name, hosts, certificate, key, days)
        return NodeFiles(
            name=request.name,
            outcome=outcome,
            hosts=hosts_of(present),
            expires_at=present.not_valid_after_utc,
            certificate=str(certificate),
            key=str(key),
        )

    def _present(self, certificate: Path, key: Path, name: str) -> x509.Certificate | None:
        if not certificate.exists() or not key.exists():
            return None
        try:
            found = x509.load_pem_x509_certificate(certificate.read_bytes())
        except ValueError as error:
            raise ConfigError(
                f"{certificate}: {error}", hint="Move the file away, then run this command again."
            ) from None
        if not is_signed_by(found, self._authority.certificate) or name not in nodes_of(found):
            raise ConfigError(
                f"{certificate} was not issued by this CA for node {name}",
                hint="Move the file away, then run this command again.",
            )
        return found

    def _issue(
        self, name: str, hosts: Sequence[str], certificate: Path, key: Path, days: int
    ) -> x509.Certificate:
        try:
            pem, key_pem = issue(self._authority, name, hosts, self._at, days=days)
        except ValueError as error:
            raise ConfigError(
                f"host: {error}", hint="Specify host names or IP addresses without a port."
            ) from None
        try:
            certificate.parent.mkdir(mode=0o700, exist_ok=True)
            write_private(key, key_pem)
            write_private(certificate, pem)
        except OSError as error:
            raise ConfigError(f"dir: {error.filename}: {error.strerror}") from None
        return x509.load_pem_x509_certificate(pem)


def _check_name(name: str) -> None:
    try:
        msgspec.convert(name, Name)
    except msgspec.ValidationError as error:
        raise ConfigError(f"name: {name!r} is not a valid node name: {error}") from None
    if name.startswith(".") or name in {"ca.pem", "ca.key"}:
        raise ConfigError(f"name: {name!r} cannot be used as the name of a certificate directory")
