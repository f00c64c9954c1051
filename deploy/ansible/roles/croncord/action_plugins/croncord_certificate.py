"""Ansible action: certificates for a cluster whose CA key stays on the control node.

CronCord is not installed there, so this cannot call `croncord cluster init-tls`.
"""

from __future__ import annotations

import fcntl
import ipaddress
import os
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from urllib.parse import quote

from ansible.plugins.action import ActionBase
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

_UTC = timezone.utc  # noqa: UP017 - Ansible may run on Python 3.9
_PEM = serialization.Encoding.PEM


def load_or_create_ca(directory: Path) -> tuple[str, str]:
    """Return the certificate and key in `directory`. Raises OSError if one of them is missing."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    paths = (directory / "ca.pem", directory / "ca.key")
    lock = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)  # each host has its own process
        if not any(path.exists() for path in paths):
            name = f"CronCord cluster CA {os.urandom(4).hex()}"
            for path, content in zip(paths, _issue(name, 3650, [], None)):  # noqa: B905
                path.touch(mode=0o600)
                path.write_text(content)
        return paths[0].read_text(), paths[1].read_text()
    finally:
        os.close(lock)


def node_certificate(ca: tuple[str, str], args: dict[str, Any]) -> tuple[str, str] | None:
    """Return a new certificate and key, unless the present one still fits. Raises ValueError."""
    name = args["name"]
    hosts = args["hosts"]
    days = int(args["days"])
    issuer = x509.load_pem_x509_certificate(ca[0].encode())
    key = serialization.load_pem_private_key(ca[1].encode(), password=None)
    if _public(key.public_key()) != _public(issuer.public_key()):
        raise ValueError("the CA's key does not belong to its certificate")
    names: list[x509.GeneralName] = [
        x509.UniformResourceIdentifier(f"croncord:node:{quote(name, '')}")
    ]
    names += dict.fromkeys(map(_host_name, (*hosts, "localhost", "127.0.0.1", "::1")))
    try:
        found = x509.load_pem_x509_certificate(args["present"].encode())
        found.verify_directly_issued_by(issuer)
        named = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, InvalidSignature, x509.ExtensionNotFound):
        return _issue(name, days, names, (issuer, key))
    if args["keeps_names"]:  # clients may use names that the inventory does not know
        names += [it for it in named if it not in names]
    soon = datetime.now(_UTC) + timedelta(days=int(args["renew_days"]))
    if args["is_in_place"] and {*named} == {*names} and _end(found) >= min(soon, _end(issuer)):
        return None
    return _issue(name, days, names, (issuer, key))


def _issue(name: str, days: int, names: list[Any], ca: tuple[Any, Any] | None) -> tuple[str, str]:
    """Return a node's certificate and key, or without `ca` those of a new CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.now(_UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name[:64])])
    is_ca = ca is None
    end = now + timedelta(days=days)
    signer = ca[1] if ca else key
    usage = x509.KeyUsage(not is_ca, False, False, False, False, is_ca, is_ca, False, False)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(ca[0].subject if ca else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))  # the clock of a new host may be behind
        .not_valid_after(min(end, _end(ca[0])) if ca else end)
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), True)
        .add_extension(usage, True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
    )
    if ca:
        purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        issuer = ca[0].extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        for extension in (
            x509.ExtendedKeyUsage(purposes),
            x509.SubjectAlternativeName(names),
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer),
        ):
            builder = builder.add_extension(extension, False)
    key_format = (_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    certificate = builder.sign(signer, hashes.SHA256()).public_bytes(_PEM)
    return certificate.decode(), key.private_bytes(*key_format).decode()


def _host_name(host: str) -> x509.GeneralName:
    bare = host.strip().strip("[]").lower()
    try:
        return x509.IPAddress(ipaddress.ip_address(bare))
    except ValueError:
        return x509.DNSName(bare.removesuffix("."))


def _public(key: Any) -> bytes:
    return bytes(key.public_bytes(_PEM, serialization.PublicFormat.SubjectPublicKeyInfo))


def _end(certificate: x509.Certificate) -> datetime:
    if hasattr(certificate, "not_valid_after_utc"):  # since cryptography 42
        return certificate.not_valid_after_utc
    return certificate.not_valid_after.replace(tzinfo=_UTC)


def files_for(args: dict[str, Any], ca: tuple[str, str]) -> list[dict[str, Any]]:
    """Return the files that `provide` asks for: `node`, `ca` or `ca_key`."""
    private: dict[str, Any] = {"is_for_node": True, "mode": 0o600}
    if args["provide"] == "ca_key":  # the node imports and deletes them when it starts
        pairs = (
            (f"{args['data_dir']}/tls/ca.pem", ca[0]),
            (f"{args['data_dir']}/tls/ca.key", ca[1]),
        )
        return [{"path": path, "content": it, "effect": "restart", **private} for path, it in pairs]
    files = [{"path": f"{args['config_dir']}/ca.pem", "content": ca[0], "effect": "reload"}]
    if args["provide"] == "node":
        issued = node_certificate(ca, args)
        for name, content in zip(("cert.pem", "key.pem"), issued or ()):  # noqa: B905
            path = f"{args['config_dir']}/{name}"
            access = private if name == "key.pem" else {}
            files.append({"path": path, "content": content, "effect": "reload", **access})
    return files


class ActionModule(ActionBase):
    """Runs on the control node. Returns `files` and `problems`, because its output is hidden."""

    _requires_connection = False

    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:  # noqa: ARG002
        args = self._task.args
        directory = Path(self._task.args["tls_dir"])
        ca = (args["ca_cert"], args["ca_key"])
        try:
            if not any(ca) and self._task.check_mode and not (directory / "ca.key").exists():
                return {"changed": True, "files": [], "problems": []}
            files = files_for(args, ca if any(ca) else load_or_create_ca(directory))
        except (OSError, ValueError, TypeError, x509.ExtensionNotFound) as error:
            source = "croncord_tls_ca_cert and croncord_tls_ca_key" if any(ca) else directory
            return {"files": [], "problems": [f"Cannot use the CA in {source}: {error}"]}
        return {"files": files, "problems": []}
