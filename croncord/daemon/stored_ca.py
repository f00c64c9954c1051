"""The encrypted key of the cluster's CA in the data directory. Needs no certificate library."""

from croncord.daemon.data_dir import DataDir
from croncord.domain.backup_format import CA_SECRET_NAME
from croncord.node.vault import SecretVault
from croncord.storage.private_file import write_private


def store_ca(node_dir: DataDir, vault: SecretVault, pem: str) -> None:
    """Store the key and the certificate of the CA, encrypted with the cluster secret."""
    node_dir.tls_dir.mkdir(mode=0o700, exist_ok=True)
    write_private(node_dir.encrypted_ca_file, vault.seal(CA_SECRET_NAME, pem))


def has_ca(node_dir: DataDir) -> bool:
    """Whether the data directory holds the key of a CA."""
    return node_dir.encrypted_ca_file.exists()


def encrypted_ca(node_dir: DataDir) -> bytes:
    """Return what `store_ca` stored; empty if there is no CA."""
    return node_dir.encrypted_ca_file.read_bytes() if has_ca(node_dir) else b""
