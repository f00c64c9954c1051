#!/usr/bin/python
"""Ansible module: apply the inventory's settings that are stored in the cluster."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

from typing import Any, NamedTuple
from urllib.parse import quote

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_api import ARGUMENTS, LocalApi, level_change

DOCUMENTATION = """
module: croncord_policy
short_description: Hold the feature level, accept labels, reserve nodes and require keys (internal to the role)
description:
  - Runs on a member. Accepts a worker's labels only if they are exactly those of the inventory.
  - Waits for a feature level change that is about to happen, and until the workers have their keys.
options:
  data_dir: {description: The data directory of the member., type: path, required: true}
  hold_level: {description: Whether to hold the feature level. Omit it to change nothing., type: bool}
  level_before: {description: "With a hold, fail if the level has risen above this one.", type: int, default: 0}
  reseal: {description: Re-encrypt the values that use the second cluster secret., type: bool}
  nodes:
    description: For each node, its name, labels and only_for. Null leaves the last two unchanged.
    type: list
    elements: dict
    default: []
  require_keys: {description: Whether workers must use keys. Omit it to change nothing., type: bool}
  seconds: {description: The timeout in seconds., type: int, default: 120}
"""


class Change(NamedTuple):
    """An API request and its description."""

    text: str
    method: str
    path: str
    body: dict[str, Any] | None = None


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            **ARGUMENTS,
            "hold_level": {"type": "bool"},
            "level_before": {"type": "int", "default": 0},
            "reseal": {"type": "bool"},
            "nodes": {"type": "list", "elements": "dict", "default": []},
            "require_keys": {"type": "bool"},
        },
        supports_check_mode=True,
    )
    api = LocalApi(module)
    done = []
    if module.params["reseal"] and not module.check_mode:
        api.request("POST", "/secrets:reseal")
    for step in (_level_changes, _policy_changes):
        for change in step(module, api):
            if not module.check_mode:
                api.request(change.method, change.path, change.body)
            done.append(change.text)
    module.exit_json(changed=bool(done), changes=done)


def _level_changes(module: AnsibleModule, api: LocalApi) -> list[Change]:
    holds = module.params["hold_level"]
    if holds is None or bool(api.request("GET", "/cluster")["level"]["held_by"]) == holds:
        return []
    verb = "hold" if holds else "release"
    return [Change(f"{verb} the feature level", "POST", f"/cluster/{verb}-level")]


def _policy_changes(module: AnsibleModule, api: LocalApi) -> list[Change]:
    wanted = {node["name"]: node for node in module.params["nodes"]}
    require_keys = module.params["require_keys"]

    def pending(cluster: dict[str, Any]) -> str:
        if module.check_mode:
            return level_change(cluster)
        return level_change(cluster) or unsettled_worker(cluster, wanted)

    cluster = api.wait_for_cluster(pending)
    level = cluster["level"]["agreed"]
    if module.params["hold_level"] and 0 < module.params["level_before"] < level:
        module.fail_json(
            f"The cluster moved to feature level {level} before it could be held. "
            "To roll back, you must restore a backup."
        )
    known = (node for node in cluster["nodes"] if node["name"] in wanted)
    changes = [change for node in known for change in node_changes(node, wanted[node["name"]])]
    if require_keys not in (None, api.request("GET", "/cluster/node-keys")["required"]):
        text = "require node keys" if require_keys else "stop requiring node keys"
        changes.append(Change(text, "PUT", "/cluster/node-keys", {"required": require_keys}))
    return changes


def unsettled_worker(cluster: dict[str, Any], wanted: dict[str, dict[str, Any]]) -> str:
    """Describe the first worker that is down, has no key, or reports other labels than wanted."""
    for node in cluster["nodes"]:
        if node["role"] != "worker" or node["name"] not in wanted:
            continue
        if node["state"] == "down":
            return f"{node['name']} is not connected. See `systemctl status croncord` on its host."
        if node["credential"] != "key":
            return f"{node['name']} has no key yet."
        labels = wanted[node["name"]]["labels"]
        requested = node["requested_labels"]
        reported = node["labels"] if requested is None else requested
        if labels not in (None, reported):
            return (
                f"{node['name']} reports the labels {reported}, but the inventory has {labels}. "
                "Check whether the worker's settings are overridden on the host."
            )
    return ""


def node_changes(node: dict[str, Any], wanted: dict[str, Any]) -> list[Change]:
    name = node["name"]
    labels = wanted["labels"]
    tags = wanted["only_for"]
    path = f"/nodes/{quote(name, safe='')}"
    changes = []
    # The reservation comes first, so that new labels never attract other teams' jobs.
    if tags is not None and set(tags) != set(node["only_for"]):
        text = f"change the reservation of {name}"
        changes.append(Change(text, "PUT", f"{path}/reservation", {"only_for": tags}))
    if labels is not None and node["requested_labels"] == labels:
        text = f"accept the labels of {name}"
        changes.append(Change(text, "POST", f"{path}/accept", {"labels": labels}))
    return changes


if __name__ == "__main__":
    main()
