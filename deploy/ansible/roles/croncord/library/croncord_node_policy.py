#!/usr/bin/python
"""Ansible module: apply the inventory's node settings that only an admin can change."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

from typing import Any, NamedTuple
from urllib.parse import quote

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.croncord_api import (
    ARGUMENTS,
    KEYS_LEVEL,
    LocalApi,
    as_labels,
    level_change,
    level_of,
)

DOCUMENTATION = """
module: croncord_node_policy
short_description: Accept the labels of workers, reserve nodes, and require node keys
description:
  - Runs on a member. Accepts a worker's labels only if they are exactly those of the inventory.
options:
  data_dir: {description: The data directory of the member., type: path, required: true}
  nodes:
    description: For each node, its name, labels and only_for. An only_for of null is left unchanged.
    type: list
    elements: dict
    required: true
  require_keys: {description: Whether workers must use keys. Omit it to change nothing., type: bool}
  seconds: {description: The timeout in seconds., type: int, default: 120}
"""

RETURN = """
changes: {description: One line for each change., type: list}
"""


class Change(NamedTuple):
    """An API request and its description."""

    text: str
    method: str
    path: str
    body: dict[str, Any]


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            **ARGUMENTS,
            "nodes": {"type": "list", "elements": "dict", "required": True},
            "require_keys": {"type": "bool"},
        },
        supports_check_mode=True,
    )
    wanted = {node["name"]: node for node in module.params["nodes"]}
    require_keys = module.params["require_keys"]
    api = LocalApi(module)

    def pending(cluster: dict[str, Any]) -> str:
        if module.check_mode or level_of(cluster) < KEYS_LEVEL:
            return level_change(cluster)
        return _unexpected_labels(cluster, wanted)

    cluster = api.wait_for_cluster(pending)
    if level_of(cluster) < KEYS_LEVEL:
        is_needed = require_keys or any(node["only_for"] for node in wanted.values())
        if is_needed and not module.check_mode:
            module.fail_json(
                "croncord_only_for and croncord_require_node_keys need cluster feature level "
                f"{KEYS_LEVEL}, but the cluster is at feature level {level_of(cluster)}. Upgrade all "
                "nodes and release the hold on the feature level, or remove these variables."
            )
        module.exit_json(changed=False, changes=[])
    changes = [
        change
        for node in cluster["nodes"]
        if node["name"] in wanted
        for change in _node_changes(node, wanted[node["name"]])
    ]
    if require_keys not in (None, api.request("GET", "/cluster/node-keys")["required"]):
        text = "require node keys" if require_keys else "stop requiring node keys"
        changes.append(Change(text, "PUT", "/cluster/node-keys", {"required": require_keys}))
    if not module.check_mode:
        for change in changes:
            api.request(change.method, change.path, change.body)
    module.exit_json(changed=bool(changes), changes=[change.text for change in changes])


def _unexpected_labels(cluster: dict[str, Any], wanted: dict[str, dict[str, Any]]) -> str:
    """Describe the first worker that neither has nor requests the labels of the inventory."""
    for node in cluster["nodes"]:
        if node["role"] == "worker" and node["name"] in wanted:
            labels = as_labels(wanted[node["name"]]["labels"])
            requested = node["requested_labels"]
            reported = node["labels"] if requested is None else requested
            if reported != labels:
                return (
                    f"{node['name']} reports the labels {reported}, but the inventory has {labels}. "
                    "Check whether the worker's settings are overridden on the host."
                )
    return ""


def _node_changes(node: dict[str, Any], wanted: dict[str, Any]) -> list[Change]:
    name, labels, tags = node["name"], as_labels(wanted["labels"]), wanted["only_for"]
    path = f"/nodes/{quote(name, safe='')}"
    changes = []
    # The reservation comes first, so that new labels never attract other teams' jobs.
    if tags is not None and set(map(str, tags)) != set(node["only_for"]):
        body = {"only_for": list(map(str, tags))}
        changes.append(
            Change(f"change the reservation of {name}", "PUT", f"{path}/reservation", body)
        )
    if node.get("requested_labels") == labels:
        changes.append(
            Change(f"accept the labels of {name}", "POST", f"{path}/accept", {"labels": labels})
        )
    return changes


if __name__ == "__main__":
    main()
