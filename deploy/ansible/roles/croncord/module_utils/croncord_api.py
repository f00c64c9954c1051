"""Client for the HTTP API of the member that a module runs on."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import json
import time
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.urls import open_url

ARGUMENTS = {
    "data_dir": {"type": "path", "required": True},
    "seconds": {"type": "int", "default": 120},
}


def send(
    data_dir: Path, method: str, path: str, body: dict[str, Any] | None = None, token: str = ""
) -> Any:
    """Make one request, by default with the member's local admin token. Raises OSError, HTTPException."""
    url = (data_dir / "address").read_text().strip()
    token = token or (data_dir / "admin.token").read_text().strip()
    response = open_url(
        f"{url}/api/v1{path}",
        method=method,
        data=None if body is None else json.dumps(body),
        headers={"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
        ca_path=str(data_dir / "ca.pem") if url.startswith("https:") else None,
        timeout=15,
        use_proxy=False,
        use_netrc=False,
    )
    return json.loads(response.read() or "null")


def why_not_ready(url: str) -> str:
    """Return why the member at `url` is not ready; empty if it is."""
    try:
        # The request has no credentials, and this host may not have the CA while TLS is enabled.
        open_url(f"{url}/readyz", validate_certs=False, timeout=5, use_proxy=False, use_netrc=False)
    except HTTPError as error:
        return _problem(error)
    except (OSError, HTTPException) as error:
        return f"no response: {error}"
    return ""


class LocalApi:
    """Retries during restarts and elections until the module's `seconds` have passed."""

    def __init__(self, module: AnsibleModule) -> None:
        self._module = module
        self._data_dir = Path(module.params["data_dir"])
        self._deadline = time.monotonic() + module.params["seconds"]

    def request(
        self,
        method: str,
        path: str,
        body: dict[str, Any] | None = None,
        *,
        token: str = "",
        also_accept: int = 0,
    ) -> Any:
        """Return the decoded response, or fail the module with the reason."""
        while True:
            try:
                return send(self._data_dir, method, path, body, token)
            except HTTPError as error:
                if error.code == also_accept:
                    return None
                reason = _problem(error)
                if error.code < 500:
                    self._module.fail_json(f"{method} {path} was rejected: {reason}")
            except (OSError, HTTPException) as error:
                reason = str(error)
            self._pause(f"{method} {path} failed: {reason}")

    def wait_for_cluster(self, pending: Callable[[dict[str, Any]], str]) -> dict[str, Any]:
        """Return the cluster status as soon as `pending` returns no reason to wait."""
        while True:
            cluster: dict[str, Any] = self.request("GET", "/cluster")
            reason = pending(cluster) if cluster["quorum"] else "the cluster has no quorum"
            if not reason:
                return cluster
            self._pause(reason)

    def _pause(self, reason: str) -> None:
        if time.monotonic() > self._deadline:
            seconds = self._module.params["seconds"]
            self._module.fail_json(f"timed out after {seconds} seconds: {reason}")
        time.sleep(0.5)


def level_change(cluster: dict[str, Any]) -> str:
    """Return a reason to wait if the cluster is about to raise its feature level."""
    level = cluster["level"]
    if level["held_by"] or level["nodes_below"] or level["agreed"] >= level["newest"]:
        return ""
    return f"the cluster has not moved to feature level {level['newest']} yet"


def _problem(error: HTTPError) -> str:
    try:
        problem = json.loads(error.read())
        message = problem.get("reason") or problem["detail"]
        return " ".join(filter(None, [f"{message}.", problem.get("hint")]))
    except (ValueError, KeyError, TypeError, AttributeError):
        return f"HTTP status {error.code}"
