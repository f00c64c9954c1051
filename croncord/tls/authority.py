"""The cluster's certificate authority (CA), which signs only node certificates.

New keys are EC P-256, and the encoding is PEM. A user's own CA may also have an RSA or Ed25519 key.
"""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final
from urllib.parse import quote, unquote

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes, PublicKeyTypes
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from croncord.text.host_names import spelling

AUTHORITY_DAYS: Final = 3650
OWN_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
"""Every node also accepts connections from its own host."""
NODE_URI: Final = "croncord:node:"
"""A certificate names its node in a URI, because a node's name need not be a host name."""
_BACKDATE: Final = timedelta(hours=1)
"""The clock of a freshly installed host may be behind."""
_COMMON_NAME_MAX: Final = 64

SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey


@dataclass(frozen=True)
class Authority:
    """A CA certificate and its private key."""

    certificate: x509.Certificate
    key: SigningKey

    @property
    def pem(self) -> bytes:
        """The public CA certificate."""
        return self.certificate.public_bytes(Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        """The CA's private key."""
        return _private_pem(self.key)


def new_authority(at: datetime) -> Authority:
    """Create a CA that is valid for ten years from `at`."""
    key = ec.generate_private_key(ec.SECP256R1())
    serial = x509.random_serial_number()
    name = x509.Name(
        [x509.NameAttribute(NameOID.COMMON_NAME, f"CronCord cluster CA {serial % 2**32:08x}")]
    )
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    certificate = (
        _certificate_builder(name, key, at, at + timedelta(days=AUTHORITY_DAYS), serial)
        .issuer_name(name)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs_certificates=True), critical=True)
        .add_extension(identifier, critical=False)
        .sign(key, SHA256())
    )
    return Authority(certificate, key)


def read_authority(pem: bytes, key_pem: bytes) -> Authority:
    """Load a CA from its certificate and key. Raises ValueError if they are invalid."""
    certificates = x509.load_pem_x509_certificates(pem)
    return authority_with_key(certificates, load_pem_private_key(key_pem, password=None))


def authority_with_key(certificates: Sequence[x509.Certificate], key: PrivateKeyTypes) -> Authority:
    """Return the key's CA, with its certificate that expires last. Raises ValueError."""
    if not isinstance(key, SigningKey):
        raise ValueError("the key is not an RSA, ECDSA or Ed25519 key")  # noqa: TRY004 - a wrong file
    public = _public_bytes(key.public_key())
    matching = [each for each in certificates if _public_bytes(each.public_key()) == public]
    if not matching:
        raise ValueError("the key does not belong to the certificate")
    certificate = max(matching, key=ends_at)
    if not _signs_certificates(certificate):
        raise ValueError("the certificate is not a CA certificate")
    return Authority(certificate, key)


def _public_bytes(key: PublicKeyTypes) -> bytes:
    """Older releases of `cryptography` treat equal key objects as different."""
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _signs_certificates(certificate: x509.Certificate) -> bool:
    values = [extension.value for extension in certificate.extensions]
    is_ca = any(isinstance(it, x509.BasicConstraints) and it.ca for it in values)
    return is_ca and all(it.key_cert_sign for it in values if isinstance(it, x509.KeyUsage))


def issue(
    authority: Authority, name: str, hosts: Sequence[str], at: datetime, *, days: int
) -> tuple[bytes, bytes]:
    """Return the certificate and key for a node that is reachable at `hosts`.

    The certificate is valid for server and client authentication and expires no later than the CA.
    Raises ValueError for a host that is neither a host name nor an IP address.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    ends = min(at + timedelta(days=days), ends_at(authority.certificate))
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[:_COMMON_NAME_MAX])])
    names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(NODE_URI + quote(name, ""))]
    names += [_general_name(host) for host in with_own_hosts(hosts)]
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    issuer = x509.AuthorityKeyIdentifier(_key_identifier(authority.certificate), None, None)
    digest = None if isinstance(authority.key, ed25519.Ed25519PrivateKey) else SHA256()
    certificate = (
        _certificate_builder(subject, key, at, ends, x509.random_serial_number())
        .issuer_name(authority.certificate.subject)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs_certificates=False), critical=True)
        .add_extension(
            x509.ExtendedKeyUsage(
                [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
            ),
            critical=False,
        )
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(identifier, critical=False)
        .add_extension(issuer, critical=False)
        .sign(authority.key, digest)
    )
    return certificate.public_bytes(Encoding.PEM), _private_pem(key)


def host_error(host: str) -> str:
    """Return why a certificate cannot name this host; empty if it can."""
    try:
        _general_name(host)
    except ValueError as error:
        return str(error)
    return ""


def ends_at(certificate: x509.Certificate) -> datetime:
    return certificate.not_valid_after_utc


def fingerprint(certificate: x509.Certificate) -> str:
    """Return the SHA-256 digest of a certificate, as browsers and OpenSSL show it."""
    return certificate.fingerprint(SHA256()).hex(":").upper()


def is_signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except Exception:  # noqa: BLE001 - the fallback is no: it raises many kinds for "not by this one"
        return False
    return True


def is_same_authority(one: x509.Certificate, other: x509.Certificate) -> bool:
    """Whether each CA certificate verifies what the other issued, as after a renewal."""
    return (
        one.subject == other.subject
        and _public_bytes(one.public_key()) == _public_bytes(other.public_key())
        and _key_identifier(one) == _key_identifier(other)
    )


def _key_identifier(authority: x509.Certificate) -> bytes:
    try:
        return authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(authority.public_key()).digest


def with_own_hosts(hosts: Sequence[str]) -> tuple[str, ...]:
    """Return the normalized hosts and the loopback hosts, without duplicates."""
    return tuple(dict.fromkeys([*map(spelling, hosts), *OWN_HOSTS]))


def hosts_of(certificate: x509.Certificate) -> tuple[str, ...]:
    """Return the host names and IP addresses that a certificate is valid for."""
    names = _alternative_names(certificate)
    found = [*names.get_values_for_type(x509.DNSName)]
    found += [str(address) for address in names.get_values_for_type(x509.IPAddress)]
    return tuple(spelling(host) for host in found)


def nodes_of(certificate: x509.Certificate) -> frozenset[str]:
    """Return the node names that a certificate may represent.

    These are the names in its node URIs. Without any, as with an external CA, they are its common
    name and host names.
    """
    names = _alternative_names(certificate)
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    ours = {unquote(uri.removeprefix(NODE_URI)) for uri in uris if uri.startswith(NODE_URI)}
    if ours:
        return frozenset(ours)
    common = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return frozenset([*(str(each.value) for each in common), *hosts_of(certificate)])


def _alternative_names(certificate: x509.Certificate) -> x509.SubjectAlternativeName:
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return x509.SubjectAlternativeName([])
    return found.value


def _certificate_builder(
    subject: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    begins: datetime,
    ends: datetime,
    serial: int,
) -> x509.CertificateBuilder:
    builder = x509.CertificateBuilder().subject_name(subject).public_key(key.public_key())
    builder = builder.not_valid_before(begins - _BACKDATE).not_valid_after(ends)
    return builder.serial_number(serial)


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        pass
    labels = host.split(".")
    if len(host) > 253 or not all(map(_is_label, labels)) or labels[-1].isdecimal():
        raise ValueError(f"{host!r} is neither a host name nor an address")
    return x509.DNSName(host)


def _is_label(label: str) -> bool:
    is_plain = label.isascii() and label.replace("-", "").replace("_", "").isalnum()
    return is_plain and len(label) <= 63 and not label.startswith("-") and not label.endswith("-")


def _private_pem(key: SigningKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
