"""Faults of a node's host, container runtime and secret stores, as `Vitals.faults` reports them.

Members add the verdict and the advice, so that a worker cannot choose either.
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

from croncord.domain.capabilities import CONTAINERS, SECRET_COMMAND, VAULT
from croncord.domain.health import HealthCheck

VOLUMES: Final = "volumes"
"""Not a capability: a missing path affects only the jobs that mount it."""
VAULT_LEASES: Final = "vault-leases"
"""Not a capability: the node can still read secrets."""
MOUNTS: Final = "mounts"
UNIT: Final = "unit"
UNRECORDED: Final = "unrecorded"
_FAULTS_MAX: Final = 6
_KEY_CHARACTERS_MAX: Final = 100
_TEXT_CHARACTERS_MAX: Final = 240
_CHECKS: Final = {
    MOUNTS: (
        MOUNTS,
        "The node starts no runs until then. Run `systemctl list-jobs` on it, and repair or stop the mount that hangs.",
    ),
    UNIT: (
        "systemd unit",
        "On that node, make sure that D-Bus is installed, and run as root: croncord service --update-unit && systemctl restart croncord",
    ),
    UNRECORDED: (
        "unrecorded runs",
        "The node's daemon log names the jobs and runs. Check whether their work was done twice.",
    ),
    CONTAINERS: (
        "container runtime",
        "Install or start the runtime, and test it as the node's helper_user; or remove container_runtime.",
    ),
    VOLUMES: (
        "container volumes",
        "Create or mount the path on that node, or remove it from the container_volume setting.",
    ),
    VAULT: (
        "vault",
        "Check `vault status` and the node's vault_* settings, then run `croncord secret check NAME`.",
    ),
    VAULT_LEASES: (
        "vault leases",
        "Allow sys/leases/renew and sys/leases/revoke in the node's Vault policy, and make max_ttl and token_max_ttl longer than the job's runs.",
    ),
    SECRET_COMMAND: (
        "secret commands",
        "Make the program executable for the node's helper_user, or correct the secret_command setting.",
    ),
}
FAULT_CHECKS: Final = frozenset(name for name, _ in _CHECKS.values())


def bounded_faults(faults: Mapping[str, str]) -> dict[str, str]:
    """Return few, short and printable entries: a member forwards all reports in one message."""
    return {
        key[:_KEY_CHARACTERS_MAX]: "".join(filter(str.isprintable, text[:_TEXT_CHARACTERS_MAX]))
        for key, text in islice(faults.items(), _FAULTS_MAX)
    }


def fault_checks(faults: Mapping[str, str]) -> Iterator[HealthCheck]:
    for key, text in faults.items():
        if known := _CHECKS.get(SECRET_COMMAND if key.startswith(SECRET_COMMAND) else key):
            name, advice = known
            yield HealthCheck(name, "warning", text, advice)
