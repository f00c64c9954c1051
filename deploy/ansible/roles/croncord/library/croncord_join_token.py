#!/usr/bin/python
"""Ansible module: create a join token for one worker."""

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.croncord_api import ARGUMENTS, LocalApi, as_labels

DOCUMENTATION = """
module: croncord_join_token
short_description: Create a join token that admits one worker under one name
description:
  - Runs on a member.
options:
  data_dir: {description: The data directory of the member., type: path, required: true}
  name: {description: The name of the worker., type: str, required: true}
  labels: {description: The labels that the worker gets., type: dict}
  only_for: {description: The tags that the worker is reserved for., type: list, elements: str}
  seconds: {description: The timeout in seconds., type: int, default: 120}
"""

RETURN = """
token: {description: The join token., type: str}
"""

EXPIRES_SECONDS = 900


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            **ARGUMENTS,
            "name": {"type": "str", "required": True},
            "labels": {"type": "dict", "default": {}},
            "only_for": {"type": "list", "elements": "str", "default": []},
        }
    )
    terms = {
        "role": "worker",
        "name": module.params["name"],
        "labels": as_labels(module.params["labels"]),
        "only_for": module.params["only_for"],
        "expires_seconds": EXPIRES_SECONDS,
    }
    created = LocalApi(module).request("POST", "/cluster/join-token", terms)
    module.exit_json(changed=True, token=created["token"])


if __name__ == "__main__":
    main()
