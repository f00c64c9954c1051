#!/usr/bin/python
"""Ansible module: a node's certificate, made anew only when the present one does not fit."""

from datetime import datetime, timedelta, timezone
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.croncord_signing import (
    ends_at,
    hosts_of,
    is_signed_by,
    issue,
    nodes_of,
    read_authority,
    with_own_hosts,
)
from cryptography import x509

_UTC = timezone.utc  # noqa: UP017 - Ansible may run on Python 3.9

DOCUMENTATION = """
module: croncord_certificate
short_description: Issue the TLS certificate of a node
description:
  - Checks a node's current certificate and issues a new certificate and key if needed.
  - Writes no files. Runs on the control node, so the CA key never leaves it.
options:
  authority_cert: {description: The CA certificate (PEM)., type: str, required: true}
  authority_key: {description: The CA private key (PEM)., type: str, required: true}
  name: {description: The node's name., type: str, required: true}
  hosts: {description: Host names and IP addresses., type: list, elements: str, required: true}
  present: {description: The node's current certificate (PEM)., type: str, default: ""}
  days: {description: Validity of a new certificate in days., type: int, default: 397}
  renew_within_days: {description: Renew this many days before expiry., type: int, default: 30}
"""

RETURN = """
cert: {description: The new certificate (PEM). Empty if no new one is needed., type: str}
key: {description: The private key of the new certificate (PEM)., type: str}
reason: {description: Why a new certificate was issued., type: str}
"""


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            "authority_cert": {"type": "str", "required": True},
            "authority_key": {"type": "str", "required": True, "no_log": True},
            "name": {"type": "str", "required": True},
            "hosts": {"type": "list", "elements": "str", "required": True},
            "present": {"type": "str", "default": ""},
            "days": {"type": "int", "default": 397},
            "renew_within_days": {"type": "int", "default": 30},
        },
        supports_check_mode=True,
    )
    asked = module.params
    now = datetime.now(_UTC)
    try:
        authority = read_authority(
            asked["authority_cert"].encode(), asked["authority_key"].encode()
        )
        reason = _why_not(asked, authority.certificate, now)
        if not reason:
            module.exit_json(changed=False, cert="", key="", reason="")
        cert, key = issue(authority, asked["name"], asked["hosts"], now, days=asked["days"])
    except (ValueError, TypeError) as error:
        module.fail_json(f"Cannot issue a certificate for {asked['name']}: {error}")
    module.exit_json(changed=True, cert=cert.decode(), key=key.decode(), reason=reason)


def _why_not(asked: dict[str, Any], authority: x509.Certificate, now: datetime) -> str:
    """Return what is wrong with the present certificate; empty when it fits."""
    if not asked["present"].strip():
        return "the host has no certificate"
    try:
        present = x509.load_pem_x509_certificate(asked["present"].encode())
    except ValueError:
        return "the certificate cannot be parsed"
    ends_soon = now + timedelta(days=asked["renew_within_days"])
    wrong = {
        "the certificate was signed by another CA": not is_signed_by(present, authority),
        "the certificate is for another node": nodes_of(present) != {asked["name"]},
        "the host names have changed": set(hosts_of(present))
        != set(with_own_hosts(asked["hosts"])),
        "the certificate expires soon": ends_at(present) < ends_soon,
    }
    return next((reason for reason, is_so in wrong.items() if is_so), "")


if __name__ == "__main__":
    main()
