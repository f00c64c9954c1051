# Replicated state: CONTRIBUTING.md says how to change it.
"""Capabilities: what a node's settings enable, and what a job requires of them."""

from collections.abc import Mapping
from typing import Final

from croncord.domain.auth.credentials import Secret
from croncord.domain.model import JobSpec

CONTAINERS: Final = "containers"
VAULT: Final = "vault"
SECRET_COMMAND: Final = "secret-command:"  # noqa: S105
"""The prefix of a command's name."""
NO_CAPABILITIES: Final = frozenset[str]()
_SETTINGS: Final = {CONTAINERS: "container_runtime", VAULT: "vault_address"}


def capability_for(reference: str) -> str:
    """Return the capability that a node needs to read an external secret."""
    store, _, rest = reference.partition(":")
    return VAULT if store == "vault" else SECRET_COMMAND + rest.partition(":")[0]


def required_capabilities(spec: JobSpec, secrets: Mapping[str, Secret]) -> frozenset[str]:
    required = frozenset({CONTAINERS}) if spec.container.image else NO_CAPABILITIES
    for name in spec.secrets:
        if (secret := secrets.get(name)) and secret.reference:
            required |= {capability_for(secret.reference)}
    return required


def setting_for(capability: str) -> str:
    """Name the node setting that enables a capability."""
    command = capability.removeprefix(SECRET_COMMAND)
    return _SETTINGS.get(capability, f"secret_command {command}=PATH")
