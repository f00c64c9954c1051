"""The five TLS contexts of a node, built from one certificate and self-tested."""

import ssl
from typing import Final

import msgspec

from croncord.errors import ConfigError
from croncord.tls import UNTRUSTED_CODES
from croncord.tls.caller import calling_context
from croncord.tls.node_files import TlsFiles
from croncord.tls.trust import with_common_rules

_WRONG_PURPOSE: Final = 26


class Contexts(msgspec.Struct, frozen=True):
    """One per kind of connection; `ssl.SSLContext` objects can be shared by threads."""

    web: ssl.SSLContext
    """Server context for browsers and API clients."""
    nodes: ssl.SSLContext
    """Server context for other nodes, which must present a certificate from the CA."""
    caller: ssl.SSLContext
    """Client context for other nodes' HTTP addresses. Verifies host names."""
    raft_server: ssl.SSLContext
    """Mutual TLS. The Raft transport verifies node names instead of host names."""
    raft_client: ssl.SSLContext


def make_contexts(files: TlsFiles) -> Contexts:
    """Load and self-test the contexts. Raises ConfigError if OpenSSL rejects the files."""
    try:
        contexts = Contexts(
            web=_server(files),
            nodes=_server(files, asks_for_certificate=True),
            caller=calling_context(files.cert, files.key, files.ca),
            raft_server=_server(files, asks_for_certificate=True, tls13_only=True),
            raft_client=_raft_client(files),
        )
    except (ssl.SSLError, OSError) as error:
        raise ConfigError(f"tls_cert: {files.cert} cannot be used: {error}") from None
    _self_test(contexts, files)
    return contexts


def _server(
    files: TlsFiles, *, asks_for_certificate: bool = False, tls13_only: bool = False
) -> ssl.SSLContext:
    context = _loaded(ssl.PROTOCOL_TLS_SERVER, files, tls13_only=tls13_only)
    if asks_for_certificate:
        context.load_verify_locations(files.ca)
        context.verify_mode = ssl.CERT_REQUIRED
    if tls13_only:
        context.num_tickets = 0  # node connections are long-lived and never resumed
    return context


def _raft_client(files: TlsFiles) -> ssl.SSLContext:
    context = _loaded(ssl.PROTOCOL_TLS_CLIENT, files, tls13_only=True)
    context.load_verify_locations(files.ca)
    context.check_hostname = False
    return context


def _loaded(protocol: int, files: TlsFiles, *, tls13_only: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3 if tls13_only else ssl.TLSVersion.TLSv1_2
    # Without a password callback, OpenSSL would prompt on the terminal.
    context.load_cert_chain(files.cert, files.key, password=lambda: "")
    return with_common_rules(context)


def _self_test(contexts: Contexts, files: TlsFiles) -> None:
    """Perform an in-memory handshake with this node itself, to detect errors early."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    client = contexts.raft_client.wrap_bio(to_client, to_server)
    server = contexts.raft_server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for side in (client, server, client, server):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    except ssl.SSLCertVerificationError as error:
        raise _verification_error(error, files) from None
    except ssl.SSLError as error:
        raise ConfigError(f"tls_cert: {files.cert} cannot be used: {error.reason}") from None


def _verification_error(error: ssl.SSLCertVerificationError, files: TlsFiles) -> ConfigError:
    if error.verify_code in UNTRUSTED_CODES:
        return ConfigError(
            f"tls_ca: the certificate in {files.cert} is not signed by any CA in {files.ca}",
            hint="On every node, use the ca.pem that was created together with the node's certificate.",
        )
    if error.verify_code == _WRONG_PURPOSE:
        return ConfigError(
            f"tls_cert: {files.cert} is not valid for both server and client authentication",
            hint="Nodes connect to each other, so the certificate needs the extended key usages serverAuth and "
            "clientAuth.",
        )
    return ConfigError(f"tls_cert: {files.cert}: {error.verify_message}")
