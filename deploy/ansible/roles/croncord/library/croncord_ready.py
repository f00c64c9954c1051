#!/usr/bin/python
"""Ansible module: wait until a member is ready, or until it is clear that it will not be."""

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_api import ARGUMENTS
from ..module_utils.croncord_service import wait_until_working

DOCUMENTATION = """
module: croncord_ready
short_description: Wait until a member has caught up with the leader (internal to the role)
description: Fails early if the service has stopped or keeps restarting, with the end of the daemon log.
options:
  data_dir: {description: The data directory., type: path, required: true}
  seconds: {description: The timeout in seconds., type: int, default: 120}
"""


def main() -> None:
    """Run the module."""
    module = AnsibleModule(ARGUMENTS)
    if failure := wait_until_working(module, is_worker=False):
        module.fail_json(failure)
    module.exit_json(changed=False)


if __name__ == "__main__":
    main()
