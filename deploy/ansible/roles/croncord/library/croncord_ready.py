#!/usr/bin/python
"""Ansible module: wait until a host takes part in the cluster, or until it is clear that it will not."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import json
import time

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.urls import open_url

DOCUMENTATION = """
module: croncord_ready
short_description: Wait until a member's /readyz returns 200, or a worker is connected to a member
description:
  - Fails early if the service has stopped or keeps restarting.
  - On failure, returns the last lines of the daemon log.
options:
  url: {description: The URL of the member. Omit it for a worker., type: str}
  ca_path: {description: The CA file that verifies the member's certificate., type: path}
  seconds: {description: The timeout in seconds., type: int, default: 120}
  unit: {description: The systemd unit., type: str, default: croncord.service}
"""

STARTS_MAX = 5
"""A service that has ended so often since the wait began does not recover by itself."""
LINES = 12


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            "url": {"type": "str"},
            "ca_path": {"type": "path"},
            "seconds": {"type": "int", "default": 120},
            "unit": {"type": "str", "default": "croncord.service"},
        },
        supports_check_mode=True,
    )
    if module.check_mode:
        module.exit_json(changed=False)
    asked = module.params
    deadline = time.monotonic() + asked["seconds"]
    restarts = int(_service(module)["NRestarts"])
    while True:
        service = _service(module)
        if asked["url"]:
            reason = _why_no_member(asked["url"], asked["ca_path"])
        else:
            reason = _why_no_worker(service)
        if not reason:
            module.exit_json(changed=False)
        if service["ActiveState"] in ("failed", "inactive"):
            _fail(module, f"the service stopped with exit code {service['ExecMainStatus']}")
        if int(service["NRestarts"]) >= restarts + STARTS_MAX:
            _fail(module, "the service keeps restarting")
        if time.monotonic() > deadline:
            _fail(module, f"timed out after {asked['seconds']} seconds ({reason})")
        time.sleep(1)


def _why_no_worker(service: dict[str, str]) -> str:
    """Return why the node is no connected worker, by what it tells systemd; nothing when it is one."""
    status = service["StatusText"]
    if service["ActiveState"] == "active" and status.startswith("connected to "):
        return ""
    return f"status: {status}" if status else f"the service is {service['ActiveState']}"


def _why_no_member(url: str, ca_path: str | None) -> str:
    """Return why the node is no working member; nothing when it is one."""
    try:
        open_url(f"{url}/readyz", ca_path=ca_path, timeout=5, use_proxy=False)
    except Exception as error:  # noqa: BLE001 - whatever goes wrong is the answer
        return _told(error) or f"no response: {error}"
    return ""


def _told(error: Exception) -> str:
    """Return the reason in an answer that says no."""
    try:
        return "status: " + json.loads(error.read())["reason"]  # type: ignore[attr-defined]
    except (AttributeError, ValueError, KeyError, TypeError):
        return ""


def _service(module: AnsibleModule) -> dict[str, str]:
    wanted = "ActiveState,NRestarts,ExecMainStatus,StatusText"
    command = ["systemctl", "show", module.params["unit"], f"--property={wanted}"]
    _, said, _ = module.run_command(command, check_rc=True)
    return dict(line.split("=", 1) for line in said.splitlines())


def _fail(module: AnsibleModule, why: str) -> None:
    """Fail with the last words of the node."""
    command = ["journalctl", f"--unit={module.params['unit']}", f"--lines={LINES}", "--output=cat"]
    _, log, _ = module.run_command([*command, "--no-pager"])
    module.fail_json(
        f"The node is not ready: {why}. End of the daemon log:\n{log}", log=log.splitlines()
    )


if __name__ == "__main__":
    main()
