"""Normalization of host names and IP addresses."""

import ipaddress


def spelling(host: str) -> str:
    """Normalize a host: lower case, without brackets or a trailing dot."""
    bare = host.strip().removeprefix("[").removesuffix("]").lower()
    try:
        return str(ipaddress.ip_address(bare))
    except ValueError:
        return bare.removesuffix(".")
