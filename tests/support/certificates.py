"""Certificates for tests, made by the same authority that users get."""

import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.hashes import SHA256

from croncord.tls.authority import Authority, issue, new_authority
from croncord.tls.node_certificate import NodeTls
from croncord.tls.node_files import Identity, TlsFiles

NOW = datetime.now(UTC)
AUTHORITY = new_authority(NOW)
OUTSIDER = new_authority(NOW)


def plain_authority(key=None, *, days=300, issuer=None, has_identifier=True) -> Authority:
    """Return one such as `openssl req -x509` makes: it does not say what its key is for."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Own CA")])
    signer, signer_name = (issuer.key, issuer.certificate.subject) if issuer else (key, name)
    builder = (
        x509.CertificateBuilder(signer_name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(NOW - timedelta(hours=1))
        .not_valid_after(NOW + timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    )
    if has_identifier:
        identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        builder = builder.add_extension(identifier, critical=False)
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else SHA256()
    return Authority(builder.sign(signer, digest), key)


def mount_secret(directory: Path, files: dict[str, bytes]) -> None:
    """Write or replace the files as Kubernetes does: behind one symbolic link that it swaps."""
    directory.mkdir(exist_ok=True)
    version = Path(tempfile.mkdtemp(prefix="..", dir=directory))
    for name, content in files.items():
        (version / name).touch(mode=0o600)
        (version / name).write_bytes(content)
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
    (directory / "..data_tmp").symlink_to(version.name)
    (directory / "..data_tmp").replace(directory / "..data")


def write_files(
    directory: Path,
    name="n1",
    *,
    hosts=("127.0.0.1",),
    authority=AUTHORITY,
    trusted=None,
    at=NOW,
    days=300,
) -> TlsFiles:
    """Write what a node needs; `trusted` are the authorities it trusts, by default its own."""
    directory.mkdir(parents=True, exist_ok=True)
    pem, key = issue(authority, name, hosts, at, days=days)
    files = TlsFiles(
        cert=directory / "cert.pem", key=directory / "key.pem", ca=directory / "ca.pem"
    )
    files.cert.write_bytes(pem)
    files.key.touch(mode=0o600)
    files.key.write_bytes(key)
    files.ca.write_bytes(trusted or authority.pem)
    return files


def node_tls(directory: Path, name="n1", *, required=True, host="127.0.0.1", **options) -> NodeTls:
    """Return a node's certificate in use."""
    files = write_files(directory, name, **options)
    return NodeTls(files, Identity(name=name, host=host), datetime.now(UTC), required=required)


def expired(days=30) -> datetime:
    """Return when a certificate of so many days was made that has just ended."""
    return NOW - timedelta(days=days, hours=1)
