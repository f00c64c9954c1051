"""Automatic TLS: each member holds the cluster's CA and issues its own certificate.

The files are in DATA_DIR/tls:

- ca.encrypted: the CA's key and certificate, encrypted with the cluster secret
- node.pem: this node's key and certificate, in one file so that they change together
- ca.key, ca.pem: a CA from `cluster init-tls`, which the next start imports and deletes

With `tls_ca_key`, the CA comes from the configured files, and ca.encrypted is only a copy.

Renewal needs no other node, so a member can start even after its certificate has expired.
"""

import logging
import socket
from contextlib import suppress
from datetime import datetime
from typing import Final
from urllib.parse import urlsplit

from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.stored_ca import has_ca, store_ca
from croncord.domain.backup_format import CA_SECRET_NAME
from croncord.errors import ConfigError, StoreError
from croncord.net.addresses import is_wildcard, split_address
from croncord.node.host.listeners import own_addresses
from croncord.node.vault import SecretVault
from croncord.storage.private_file import write_private
from croncord.text.host_names import spelling
from croncord.text.os_errors import os_error_text
from croncord.tls import EXPIRED_HINT
from croncord.tls.authority import (
    Authority,
    ends_at,
    fingerprint,
    host_error,
    is_same_authority,
    issue,
    new_authority,
    read_authority,
)
from croncord.tls.certificate import needs_renewal, read_ca_files, stored_certificates
from croncord.tls.node_files import TlsFiles

log = logging.getLogger(__name__)

VALID_DAYS: Final = 90
RENEW_DAYS: Final = 30
"""A certificate is renewed when it expires within this many days."""
_IMPORTED: Final = ("ca.pem", "ca.key")


def configured_ca(settings: Settings, at: datetime) -> Authority | None:
    """Return the CA of the setting `tls_ca_key`; None if it is not set. Raises ConfigError."""
    if settings.tls_ca is None or settings.tls_ca_key is None:
        return None
    return read_ca_files(settings.tls_ca, settings.tls_ca_key, at)


def load_ca(settings: Settings, node_dir: DataDir, vault: SecretVault) -> Authority | None:
    """Return the CA in the data directory, or None if this node may create one. Raises ConfigError."""
    directory = node_dir.tls_dir
    stored = node_dir.encrypted_ca_file
    try:
        if (directory / "ca.key").exists():
            return read_authority(*((directory / name).read_bytes() for name in _IMPORTED))
        if has_ca(node_dir):
            pem = vault.open(CA_SECRET_NAME, stored.read_bytes()).encode()
            return read_authority(pem, pem)
    except StoreError:
        raise ConfigError(
            f"tls_auto: cannot decrypt the CA in {stored} with this node's cluster secret",
            hint="If you changed the cluster secret, start the node once with the previous secret in "
            "--accept-secret-file. If the file is damaged, copy it from another member.",
        ) from None
    except OSError as error:
        raise ConfigError(
            f"tls_auto: {error.filename}: {os_error_text(error)}",
            hint="To import a CA, the node's user must be able to read both ca.pem and ca.key.",
        ) from None
    except (ValueError, TypeError) as error:  # TypeError: the key has a passphrase
        raise ConfigError(
            f"tls_auto: cannot import the CA in {directory}: {error}",
            hint="Use the ca.pem and ca.key that `croncord cluster init-tls` created.",
        ) from None
    if len(settings.peers) > 1 or node_dir.record().members:
        raise ConfigError(
            f"automatic TLS is on, but {directory} has no CA, and all members must use the same one",
            hint="Set tls_ca and tls_ca_key on each member to the certificate and the key of one CA, such "
            f"as ca.pem and ca.key from `croncord cluster init-tls`. Or, if another member has {stored.name} "
            "in that directory, copy it. For a cluster without TLS, set no_tls.",
        )
    return None


def certificate_hosts(settings: Settings) -> list[str]:
    """Return the host names and IP addresses for this node's certificate. Raises ConfigError."""
    configured = [urlsplit(settings.http_url).hostname or "", *settings.additional_hosts]
    for host in configured:
        if error := host_error(spelling(host)):
            raise ConfigError(
                f"tls_auto: {error}",
                hint="Use host names or IP addresses in allowed_host and tls_host, without a scheme or a port.",
            )
    own_name = socket.gethostname()
    optional = [
        split_address(settings.http, "http")[0],
        urlsplit(settings.public_url).hostname or "",
        own_name,
        own_name.partition(".")[0],
    ]
    if is_wildcard(configured[0]):  # it advertises no address, so clients may use any
        optional += own_addresses()
    hosts = [*configured, *(host for host in optional if not host_error(spelling(host)))]
    return [host for host in hosts if not is_wildcard(host)]


class AutoTls:
    """The CA and the certificate of a member with the setting `tls_auto`."""

    def __init__(
        self, settings: Settings, node_dir: DataDir, vault: SecretVault, at: datetime
    ) -> None:
        """Load or create the CA, and issue a certificate if necessary. Raises ConfigError, OSError."""
        self._settings = settings
        self._node_dir = node_dir
        self._vault = vault
        self._hosts = certificate_hosts(settings)
        own = node_dir.certificate_file
        self.files = TlsFiles(cert=own, key=own, ca=settings.tls_ca or node_dir.authority_file)
        if configured := configured_ca(settings, at):
            self._adopt(configured)
        else:
            self._store(load_ca(settings, node_dir, vault) or new_authority(at))
            for name in reversed(_IMPORTED):
                (node_dir.tls_dir / name).unlink(missing_ok=True)
        if ends_at(self._ca.certificate) <= at:
            raise ConfigError(
                f"tls_auto: the cluster's CA expired on {ends_at(self._ca.certificate):%Y-%m-%d}",
                hint=EXPIRED_HINT,
            )
        if not self.renew(at) and own.stat().st_mode & 0o077:  # a pod's fsGroup does this
            write_private(own, own.read_bytes())

    @property
    def ca_pem(self) -> str:
        """Key and certificate of the CA, for new members and backups."""
        return _with_key(self._ca)

    def reload_ca(self, at: datetime) -> None:
        """Switch to the CA of `tls_ca_key` if its files have changed. Raises ConfigError, OSError."""
        configured = configured_ca(self._settings, at)
        if configured is not None and configured.pem != self._ca.pem:
            self._adopt(configured)

    def renew(self, at: datetime) -> bool:
        """Issue a new certificate if one is due, and return whether it was. Raises OSError."""
        name = self._settings.name
        present = b""
        with suppress(FileNotFoundError):
            present = self.files.cert.read_bytes()
        if not needs_renewal(present, self._ca, name, self._hosts, at, days=RENEW_DAYS):
            return False
        certificate, key = issue(self._ca, name, self._hosts, at, days=VALID_DAYS)
        write_private(self.files.cert, key + certificate)
        log.info(
            "issued a TLS certificate for %s; its SHA-256 fingerprint is %s",
            ", ".join(dict.fromkeys(self._hosts)),
            fingerprint(stored_certificates(self.files.cert)[0]),
        )
        return True

    def _adopt(self, ca: Authority) -> None:
        """Switch to the configured CA, and report how it differs from the previous one."""
        previous = stored_certificates(self._node_dir.authority_file)
        if not any(is_same_authority(ca.certificate, each) for each in previous):
            self.files.cert.unlink(missing_ok=True)
            if previous:
                log.warning(
                    "%s has a different CA than this node used before; nodes and clients that trust "
                    "only the previous CA cannot connect to this node, and existing join tokens stop "
                    "working; see /docs/secure/tls#replacing-the-ca in the manual",
                    self.files.ca,
                )
        elif ca.certificate not in previous:
            log.info(
                "the CA certificate in %s was renewed until %s; give it to workers and clients "
                "before their copy expires, and create new join tokens",
                self.files.ca,
                ends_at(ca.certificate).date(),
            )
        self._store(ca)

    def _store(self, ca: Authority) -> None:
        """Store the CA, which also re-encrypts it after a rotation of the cluster secret."""
        store_ca(self._node_dir, self._vault, _with_key(ca))
        self._node_dir.store_ca_certificate(ca.pem.decode())
        self._ca = ca


def _with_key(ca: Authority) -> str:
    return (ca.key_pem + ca.pem).decode()
