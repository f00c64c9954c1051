#!/usr/bin/python
"""Ansible module: check an API token, and create an admin token in place of a rejected one."""

import time

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_api import ARGUMENTS, LocalApi

DOCUMENTATION = """
module: croncord_admin_token
short_description: Check or replace the admin token of the control node (internal to the role)
description: Runs on a member. Returns C(is_accepted), or the new C(token).
options:
  data_dir: {description: The data directory of the member., type: path, required: true}
  token: {description: The token to check., type: str, required: true}
  replace: {description: Whether to create an admin token if it is rejected., type: bool}
  seconds: {description: The timeout in seconds., type: int, default: 120}
"""


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            **ARGUMENTS,
            "token": {"type": "str", "required": True, "no_log": True},
            "replace": {"type": "bool"},
        },
        supports_check_mode=True,
    )
    api = LocalApi(module)
    token = module.params["token"].strip()
    is_accepted = bool(token and api.request("GET", "/cluster", token=token, also_accept=401))
    if is_accepted or module.check_mode or not module.params["replace"]:
        module.exit_json(is_accepted=is_accepted)
    body = {"name": time.strftime("ansible-%Y%m%d-%H%M%S", time.gmtime()), "role": "admin"}
    module.exit_json(changed=True, token=api.request("POST", "/tokens", body)["token"])


if __name__ == "__main__":
    main()
