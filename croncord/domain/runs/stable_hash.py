# Replicated state: CONTRIBUTING.md says how to change it.
"""A hash that is equal on all nodes and in all releases."""

import hashlib


def stable_hash(*parts: str) -> int:
    digest = hashlib.blake2b("\x00".join(parts).encode(), digest_size=8).digest()
    return int.from_bytes(digest)
