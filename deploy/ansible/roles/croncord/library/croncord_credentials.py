#!/usr/bin/python
"""Ansible module: ask a member how the nodes of its cluster authenticate."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.croncord_api import (
    ARGUMENTS,
    KEYS_LEVEL,
    LocalApi,
    level_change,
    level_of,
)

DOCUMENTATION = """
module: croncord_credentials
short_description: Report whether workers get keys, and which nodes still use the cluster secret
description:
  - Runs on a member. Waits for a feature level change that is about to happen.
options:
  data_dir: {description: The data directory of the member., type: path, required: true}
  wait_for: {description: Workers whose key exchange to wait for., type: list, elements: str}
  seconds: {description: The timeout in seconds., type: int, default: 120}
"""

RETURN = """
has_worker_keys: {description: Whether the cluster feature level has worker keys., type: bool}
secret_users: {description: The members, and the workers that have no key yet., type: list}
"""


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {**ARGUMENTS, "wait_for": {"type": "list", "elements": "str", "default": []}},
        supports_check_mode=True,
    )

    def pending(cluster: dict[str, Any]) -> str:
        if module.check_mode or level_of(cluster) < KEYS_LEVEL:
            return level_change(cluster)
        names = sorted(set(module.params["wait_for"]).intersection(_secret_users(cluster)))
        return f"these workers have no key yet: {', '.join(names)}" if names else ""

    cluster = LocalApi(module).wait_for_cluster(pending)
    module.exit_json(
        changed=False,
        has_worker_keys=level_of(cluster) >= KEYS_LEVEL,
        secret_users=_secret_users(cluster),
    )


def _secret_users(cluster: dict[str, Any]) -> list[str]:
    return [node["name"] for node in cluster["nodes"] if node.get("credential") != "key"]


if __name__ == "__main__":
    main()
