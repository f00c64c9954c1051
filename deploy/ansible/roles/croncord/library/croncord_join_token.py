#!/usr/bin/python
"""Ansible module: create a join token for one node."""

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_api import ARGUMENTS, LocalApi, level_change

DOCUMENTATION = """
module: croncord_join_token
short_description: Create a join token for one node (internal to the role)
description: Runs on a member. Returns the C(token), and the C(urls) of the members that are up.
options:
  data_dir: {description: The data directory of the member., type: path, required: true}
  terms: {description: "The node's name, role, labels and only_for.", type: dict, required: true}
  seconds: {description: The timeout in seconds., type: int, default: 120}
"""

EXPIRES_SECONDS = 900


def main() -> None:
    """Run the module."""
    module = AnsibleModule({**ARGUMENTS, "terms": {"type": "dict", "required": True}})
    api = LocalApi(module)
    terms = module.params["terms"]
    cluster = api.wait_for_cluster(level_change)
    body = {
        "name": terms["name"],
        "role": terms["role"],
        "only_for": terms["only_for"] or [],
        "expires_seconds": EXPIRES_SECONDS,
    }
    if terms["role"] == "worker":
        body["labels"] = terms["labels"] or {}
    members = [it for it in cluster["nodes"] if it["role"] != "worker" and it["state"] != "down"]
    module.exit_json(
        changed=True,
        token=api.request("POST", "/cluster/join-token", body)["token"],
        urls=[it["http"] for it in members if it["name"] != terms["name"]],
    )


if __name__ == "__main__":
    main()
