"""Client for the HTTP API of the member that a module runs on."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import json
import time
from http.client import HTTPException
from pathlib import Path
from typing import Any, Callable, NoReturn  # noqa: UP035 - likewise
from urllib.error import HTTPError

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.urls import open_url

KEYS_LEVEL = 4
"""The cluster feature level from which workers have their own keys."""
ARGUMENTS = {
    "data_dir": {"type": "path", "required": True},
    "seconds": {"type": "int", "default": 120},
}


class LocalApi:
    """Uses the member's local admin token. Retries during restarts and elections until `seconds` pass."""

    def __init__(self, module: AnsibleModule) -> None:
        self._module = module
        self._data_dir = Path(module.params["data_dir"])
        self._deadline = time.monotonic() + module.params["seconds"]

    def request(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        """Return the decoded response, or fail the module with the reason."""
        while True:
            try:
                return self._send(method, path, body)
            except HTTPError as error:
                reason = _problem(error)
                if error.code < 500:
                    self._fail(f"{method} {path} was rejected: {reason}")
            except FileNotFoundError as error:
                self._fail(f"this host is not a cluster member: {error.filename} does not exist")
            except (OSError, HTTPException) as error:
                reason = str(error)
            self._pause(f"{method} {path} failed: {reason}")

    def wait_for_cluster(self, pending: Callable[[dict[str, Any]], str]) -> dict[str, Any]:
        """Return the cluster status as soon as `pending` returns no reason to wait."""
        while True:
            cluster = self.request("GET", "/cluster")
            reason = pending(cluster) if cluster["quorum"] else "the cluster has no quorum"
            if not reason:
                return cluster
            self._pause(reason)

    def _send(self, method: str, path: str, body: dict[str, Any] | None) -> Any:
        url = (self._data_dir / "address").read_text().strip()
        token = (self._data_dir / "admin.token").read_text().strip()
        response = open_url(
            f"{url}/api/v1{path}",
            method=method,
            data=None if body is None else json.dumps(body),
            headers={"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
            ca_path=str(self._data_dir / "ca.pem") if url.startswith("https:") else None,
            timeout=15,
            use_proxy=False,
        )
        return json.loads(response.read() or "null")

    def _pause(self, reason: str) -> None:
        if time.monotonic() > self._deadline:
            self._fail(f"timed out after {self._module.params['seconds']} seconds: {reason}")
        time.sleep(1)

    def _fail(self, message: str) -> NoReturn:
        self._module.fail_json(message)


def level_of(cluster: dict[str, Any]) -> int:
    """Return the cluster feature level. The first release does not report one."""
    return cluster.get("level", {}).get("agreed", 1)


def level_change(cluster: dict[str, Any]) -> str:
    """Return a reason to wait if the cluster is about to raise its feature level."""
    level = cluster.get("level")
    if not level or level["held_by"] or level["nodes_below"] or level["agreed"] >= level["newest"]:
        return ""
    return f"the cluster has not moved to feature level {level['newest']} yet"


def as_labels(labels: dict[Any, Any]) -> dict[str, str]:
    """Return inventory labels as a node reads them from its configuration file."""
    return {str(key).strip(): str(value).strip() for key, value in labels.items()}


def _problem(error: HTTPError) -> str:
    try:
        problem = json.loads(error.read())
        return " ".join(filter(None, [problem["detail"] + ".", problem.get("hint")]))
    except (ValueError, KeyError, TypeError):
        return f"HTTP status {error.code}"
