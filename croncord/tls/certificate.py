"""Validation of a node's certificate, private key and CA files."""

import ipaddress
from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from croncord.domain.expiry import CA, CERTIFICATE, Expiry
from croncord.errors import ConfigError, StartBlocked
from croncord.storage.file_modes import check_private, chown_hint
from croncord.text.host_names import spelling
from croncord.tls import EXPIRED_HINT
from croncord.tls.authority import (
    Authority,
    authority_with_key,
    ends_at,
    hosts_of,
    is_signed_by,
    nodes_of,
    with_own_hosts,
)
from croncord.tls.node_files import Identity, TlsFiles

_RENEW = "Renew it on the host that has the CA key: croncord cluster init-tls --renew --name "


def check_files(files: TlsFiles, identity: Identity, at: datetime) -> x509.Certificate:
    """Validate the files and return the node's certificate. Raises ConfigError."""
    # An expired CA comes first, because it cannot renew the certificate that has ended with it.
    authorities = _certificates("tls_ca", files.ca)
    if not any(_is_current(each, at) for each in authorities):
        _check_time("tls_ca", files.ca, authorities[0], at, EXPIRED_HINT)
    return check_pair(files.cert, files.key, identity, at)


def check_pair(cert: Path, key: Path, identity: Identity, at: datetime) -> x509.Certificate:
    """Like `check_files`, for when the CA is not known yet."""
    certificate = _certificates("tls_cert", cert)[0]
    _check_key(cert, key, certificate)
    _check_time("tls_cert", cert, certificate, at, _RENEW + identity.name)
    _check_identity(cert, certificate, identity)
    return certificate


def expiries_of(files: TlsFiles) -> tuple[Expiry, ...]:
    """Return when the node's CA expires, and its certificate if that is earlier."""
    link, *intermediates = _certificates("tls_cert", files.cert)
    own = Expiry(CERTIFICATE, link.not_valid_before_utc, ends_at(link))
    trusted = _certificates("tls_ca", files.ca)
    chain = []
    for _ in range(len(intermediates) + 1):
        anchors = [it for it in trusted if is_signed_by(link, it)]
        issuers = anchors or [it for it in intermediates if is_signed_by(link, it)]
        if issuers:
            link = max(issuers, key=ends_at)
            chain.append(link)
        if anchors:
            break
    if not chain:  # the certificate itself is trusted
        return (own,)
    first = min(chain, key=ends_at)
    ca = Expiry(CA, first.not_valid_before_utc, ends_at(first))
    return (own, ca) if own.ends_at < ca.ends_at else (ca,)


def stored_certificates(path: Path) -> list[x509.Certificate]:
    """Return the certificates in a file that the node wrote; none if it is missing or damaged."""
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except (FileNotFoundError, ValueError):
        return []


def read_ca_files(ca: Path, key: Path, at: datetime) -> Authority:
    """Return the CA of the settings `tls_ca` and `tls_ca_key`. Raises ConfigError."""
    try:
        authority = authority_with_key(_certificates("tls_ca", ca), _private_key("tls_ca_key", key))
    except ValueError as error:
        raise ConfigError(
            f"tls_ca_key: cannot issue certificates with {key} and {ca}: {error}",
            hint="Use the certificate and the key of one CA. With cert-manager, they are tls.crt and "
            "tls.key of a Certificate with `isCA: true`.",
        ) from None
    _check_time("tls_ca", ca, authority.certificate, at, "Renew the CA certificate.")
    return authority


def needs_renewal(
    pem: bytes, authority: Authority, name: str, hosts: Sequence[str], at: datetime, *, days: int
) -> bool:
    """Whether a node's certificate is unusable, names other hosts, or expires within `days`."""
    try:
        certificate = x509.load_pem_x509_certificate(pem)
    except ValueError:
        return True
    wanted_until = min(at + timedelta(days=days), ends_at(authority.certificate))
    return (
        not is_signed_by(certificate, authority.certificate)
        or nodes_of(certificate) != {name}
        or set(hosts_of(certificate)) != set(with_own_hosts(hosts))
        or certificate.not_valid_before_utc > at
        or ends_at(certificate) < wanted_until
    )


def _certificates(setting: str, path: Path) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(_content(setting, path))
    except ValueError:
        raise ConfigError(
            f"{setting}: {path} does not contain a certificate",
            hint="Use a PEM file that starts with BEGIN CERTIFICATE.",
        ) from None


def _content(setting: str, path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise ConfigError(
            f"{setting}: {path}: {error.strerror}",
            hint=chown_hint(path)
            or "Create the file with `croncord cluster init-tls` on the host that has the cluster's CA, then copy "
            "it to this node.",
        ) from None


def _private_key(setting: str, path: Path) -> PrivateKeyTypes:
    content = _content(setting, path)
    check_private(path, setting)
    try:
        return load_pem_private_key(content, password=None)
    except TypeError:
        raise ConfigError(
            f"{setting}: {path} is protected by a passphrase",
            hint="A node cannot prompt for a passphrase. Use a key without a passphrase, with file mode 0600.",
        ) from None
    except ValueError:
        raise ConfigError(
            f"{setting}: {path} does not contain a private key",
            hint="Use a PEM file that starts with BEGIN PRIVATE KEY.",
        ) from None


def _check_key(cert: Path, path: Path, certificate: x509.Certificate) -> None:
    if _private_key("tls_key", path).public_key() != certificate.public_key():
        raise ConfigError(
            f"tls_key: {path} does not match the certificate in {cert}",
            hint="Copy the key and the certificate again. Use a pair that `croncord cluster init-tls` created together.",
        )


def _is_current(certificate: x509.Certificate, at: datetime) -> bool:
    return certificate.not_valid_before_utc <= at < certificate.not_valid_after_utc


def _check_time(
    setting: str, path: Path, certificate: x509.Certificate, at: datetime, hint: str
) -> None:
    if certificate.not_valid_after_utc <= at:
        ended = certificate.not_valid_after_utc
        raise ConfigError(f"{setting}: {path} expired on {_day(ended)}", hint=hint)
    if certificate.not_valid_before_utc > at:
        begins = certificate.not_valid_before_utc
        raise StartBlocked(  # the clock may not be synchronized yet
            f"{setting}: {path} is not valid until {_day(begins)}, and the time on this host is {_day(at)}",
            hint="Check the system clock.",
        )


def _check_identity(cert: Path, certificate: x509.Certificate, identity: Identity) -> None:
    names = nodes_of(certificate)
    if identity.name not in names:
        raise ConfigError(
            f"tls_cert: {cert} was issued for {_listed(names)}, but this node is named {identity.name!r}",
            hint="Each node needs its own certificate. Use this node's certificate, or correct --name.",
        )
    hosts = hosts_of(certificate)
    if identity.host and not _covers(hosts, identity.host):
        raise ConfigError(
            f"tls_cert: {cert} is valid for {_listed(hosts)}, but this node is advertised as {identity.host}",
            hint=f"Renew the certificate with `croncord cluster init-tls --renew` and add --host {identity.host}, or "
            "set --advertise-http to a host name in the certificate.",
        )


def _covers(hosts: tuple[str, ...], host: str) -> bool:
    host = spelling(host)
    try:
        if ipaddress.ip_address(host).is_unspecified:
            return True  # wildcard address: the one that clients use is unknown
    except ValueError:
        pass
    return host in hosts or f"*.{host.partition('.')[2]}" in hosts


def _listed(names: frozenset[str] | tuple[str, ...]) -> str:
    return ", ".join(sorted(names)) or "no name"


def _day(moment: datetime) -> str:
    return moment.strftime("%Y-%m-%d %H:%M UTC")
