"""Creates, updates or deletes a CronCord job. The cluster's plan decides what changes."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

DOCUMENTATION = """
module: croncord_job
short_description: Create, update or delete a CronCord job
description:
  - The cluster compares the definition with the existing job and runs all checks, also in check mode.
options:
  name:
    description: The name of the job.
    type: str
    required: true
  state:
    description: Whether the job should exist.
    type: str
    choices: [present, absent]
    default: present
  definition:
    description:
      - The job's fields, as in a job file. Required with O(state=present).
      - Omitted fields get their defaults, except C(paused), which stays as it is.
      - Text is converted for fields that take a number or a boolean.
    type: dict
  url:
    description: The URLs of one or more members. Defaults to E(CRONCORD_URL).
    type: list
    elements: str
    required: true
  token:
    description:
      - An API token. Check mode needs only the C(plan) scope.
      - Defaults to E(CRONCORD_TOKEN), and then to the contents of the file in E(CRONCORD_TOKEN_FILE).
    type: str
  ca:
    description: A file with the cluster's CA certificate. Defaults to E(CRONCORD_CA_FILE).
    type: path
  timeout:
    description: For how many seconds to retry a request while no member can answer it.
    type: int
    default: 30
"""

EXAMPLES = """
- name: Schedule the backup
  croncord_job:
    name: backup
    definition:
      schedule: "30 2 * * *"
      script: /usr/local/bin/backup
"""

RETURN = """
change:
  description: C(create), C(update), C(delete) or C(unchanged).
  type: str
  returned: success
differences:
  description: The changed fields, each with C(field), C(before) and C(after).
  type: list
  elements: dict
  returned: success
"""

# ruff: noqa: E402 - Ansible expects the documentation before the imports
import ast
import json
import os
import re
import ssl
import time
from collections.abc import Iterator
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from ansible.module_utils.basic import AnsibleModule, env_fallback
from ansible.module_utils.common.validation import check_type_bool, check_type_float, check_type_int
from ansible.module_utils.urls import open_url

ARGUMENTS = {
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "definition": {"type": "dict"},
    "url": {
        "type": "list",
        "elements": "str",
        "required": True,
        "fallback": (env_fallback, ["CRONCORD_URL"]),
    },
    "token": {"type": "str", "no_log": True, "fallback": (env_fallback, ["CRONCORD_TOKEN"])},
    "ca": {"type": "path", "fallback": (env_fallback, ["CRONCORD_CA_FILE"])},
    "timeout": {"type": "int", "default": 30},
}
CONCURRENT_CHANGE = (409, 412)

INTEGERS = (
    *("nice", "pause_after_failures", "retries", "retries.count", "wait_for.min_bytes"),
    *("container.shm_size", "notify.after_failures"),
    *("misfire.max_runs", "misfire.per_minute"),
    *("limits.log_bytes", "limits.files_bytes", "limits.memory_bytes"),
    *("limits.processes", "limits.open_files", "limits.cpu_percent"),
    *("retention.runs", "retention.failures", "retention.days", "retention.bytes"),
    *("exit_codes.success", "exit_codes.warning", "exit_codes.nothing", "exit_codes.no_retry"),
    *("rollout.first", "rollout.batch", "rollout.max_failures"),
)
BOOLEANS = (
    *("paused", "approve_in_workflow", "retries.other_node", "parameters.required", "wait_for.new"),
    *("target.every_node", "target.on_join", "target.on_boot", "misfire.if_host_was_up"),
    *("notify.muted", "notify.ignore_unusual", "container.use_entrypoint", "heartbeat"),
    "autonomous",
)
CONVERSIONS = {
    **dict.fromkeys(INTEGERS, check_type_int),
    **dict.fromkeys(BOOLEANS, check_type_bool),
    "retries.backoff": check_type_float,
}
"""The fields for which a template may yield text. The cluster reads durations from text itself."""
NUMBERS_BECOME_TEXT = re.compile(
    r"for_each(\.items)?|environment\..+|parameters\.(default|choices|by_schedule\..+)"
)
SCRIPT_WARNINGS = ("Script", "The variable ")
MISSING_UPSTREAM = re.compile(
    r"(?:no job is named|job) (['\"].*['\"])(?:; create that job first| does not exist, or you)"
)
HAS_DOWNSTREAM = re.compile(r" depends? on ")


class Failure(Exception):
    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class Cluster:
    """Tries the members in turn. A request describes an end state, so repeating it is safe."""

    def __init__(self, params: dict[str, Any]) -> None:
        self._urls = [url.strip().rstrip("/") for url in params["url"] if url.strip()]
        self._token = params["token"].strip()
        self._ca = params["ca"] or None
        self._timeout = params["timeout"]
        if not self._urls or not all(it.startswith(("http://", "https://")) for it in self._urls):
            raise Failure("url: each URL must start with https:// or http://")
        if not (self._token.isascii() and self._token.isprintable()):
            raise Failure("token: must be one line of ASCII characters")
        if self._ca and not Path(self._ca).is_file():
            raise Failure(f"ca: there is no file {self._ca} on the host that runs this task")

    def post(self, operation: str, body: dict[str, Any]) -> dict[str, Any]:
        deadline = time.monotonic() + self._timeout
        while True:
            reasons = []
            can_recover = False
            for url in self._urls:
                try:
                    return self._send(f"{url}/api/v1/jobs:{operation}", body)
                except HTTPError as error:
                    reasons.append(f"{url}: {_unavailable(error)}")
                    can_recover |= error.code >= 429
                except (OSError, HTTPException, ValueError) as error:
                    cause = getattr(error, "reason", error)
                    is_untrusted = isinstance(cause, ssl.SSLCertVerificationError)
                    reasons.append(f"{url}: {cause}{'; check `ca`' if is_untrusted else ''}")
                    can_recover |= not isinstance(cause, ValueError)
            if not can_recover or time.monotonic() >= deadline:
                raise Failure(f"no member could {operation} the change. {'. '.join(reasons)}")
            time.sleep(1)

    def _send(self, url: str, body: dict[str, Any]) -> dict[str, Any]:
        with open_url(
            url,
            data=json.dumps(body),
            headers={"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"},
            ca_path=self._ca,
            timeout=15,
            follow_redirects="none",
            use_netrc=False,  # it would replace the token
        ) as response:
            if response.headers.get_content_type() != "application/json":
                raise ValueError("this is not a CronCord member")
            return json.load(response)


def _unavailable(error: HTTPError) -> str:
    """Return why another member should be tried. Raises Failure if the request was rejected."""
    if error.code in (404, 405):
        return "this is not a CronCord member"
    try:
        problem = json.load(error)
        reason = _with_hint(problem["detail"], problem.get("hint"))
    except (ValueError, KeyError, TypeError):
        reason = f"HTTP status {error.code}"
    if error.code < 429:
        raise Failure(reason, error.code)
    return reason


def _with_hint(message: str, hint: str | None) -> str:
    return f"{message}. {hint}" if hint else message


def token_from_file() -> str:
    name = os.environ.get("CRONCORD_TOKEN_FILE")
    if not name:
        raise Failure("token: is required unless CRONCORD_TOKEN or CRONCORD_TOKEN_FILE is set")
    path = Path(name).expanduser().absolute()  # a task does not run in the shell's directory
    try:
        token = path.read_text(encoding="utf-8-sig", errors="replace").strip()
    except OSError as error:
        raise Failure(
            f"CRONCORD_TOKEN_FILE: cannot read {path} on the host that runs this task: "
            f"{error.strerror}"
        ) from None
    if not token:
        raise Failure(f"CRONCORD_TOKEN_FILE: {path} is empty")
    return token


def desired_jobs(params: dict[str, Any]) -> dict[str, Any]:
    name = params["name"]
    definition = params["definition"]
    if params["state"] == "absent":
        return {"delete": [name]}
    if not definition:
        raise Failure("definition: is required unless `state` is `absent`")
    if definition.get("name", name) != name:
        raise Failure("definition.name: differs from `name`. To rename a job, use `renamed_from`.")
    if "script_file" in definition:
        raise Failure("definition.script_file: use `script` with the `file` lookup instead")
    return {"jobs": [{**converted(definition), "name": name}], "keep_paused": True}


def converted(value: Any, field: str = "") -> Any:
    """Convert text as Ansible does for the options of a module."""
    if isinstance(value, dict):
        return {key: converted(it, f"{field}.{key}".lstrip(".")) for key, it in value.items()}
    if isinstance(value, list):
        return [converted(it, field) for it in value]
    if not isinstance(value, str) or field not in CONVERSIONS:
        return value
    try:
        return CONVERSIONS[field](value)
    except (TypeError, ValueError, OverflowError):
        return value  # the cluster accepts it, like 10%, or says what the field takes


def unquoted_numbers(value: Any, field: str = "") -> Iterator[str]:
    """Name the numbers that the cluster stores as text. Their spelling is already lost."""
    if isinstance(value, dict):
        for key, it in value.items():
            yield from unquoted_numbers(it, f"{field}.{key}".lstrip("."))
    elif isinstance(value, list):
        for it in value:
            yield from unquoted_numbers(it, field)
    elif isinstance(value, (int, float)) and NUMBERS_BECOME_TEXT.fullmatch(field):
        yield f"{field}: {value}"


def number_warnings(desired: dict[str, Any]) -> list[str]:
    found = list(unquoted_numbers(desired.get("jobs")))
    if not found:
        return []
    shown = ", ".join(found[:5]) + (f" and {len(found) - 5} more" if len(found) > 5 else "")
    text = (
        f"Numbers are saved as text ({shown}). Ansible reads 010 as 8 and 3.10 as 3.1, so put "
        "such values in quotes."
    )
    return [text]


def planned_change(
    cluster: Cluster, desired: dict[str, Any], *, is_check_mode: bool
) -> dict[str, Any]:
    plan = cluster.post("plan", desired)
    if plan["can_apply"]:
        return next(iter(plan["items"]), {"change": "unchanged", "differences": [], "warnings": []})
    if is_check_mode:  # earlier tasks have not changed their jobs
        if "delete" in desired:
            change = _without_downstream(plan["errors"][0])
        else:
            change = _with_upstream(cluster, desired, plan)
        if change:
            return change
    raise Failure("\n".join(map(_describe_error, plan["errors"])))


def _with_upstream(
    cluster: Cluster, desired: dict[str, Any], plan: dict[str, Any]
) -> dict[str, Any] | None:
    """Plan again with a placeholder for each missing upstream job, which finds the other errors."""
    [job] = desired["jobs"]
    allowed = {key: job[key] for key in ("tags", "user", "target") if key in job}
    missing: list[str] = []
    while name := _missing_upstream(plan["errors"], missing):
        missing.append(name)
        placeholders = [{**allowed, "name": it, "script": "true"} for it in missing]
        plan = cluster.post("plan", {**desired, "jobs": [job, *placeholders]})
    if any(it["job"] in missing for it in plan["errors"]):
        return None  # the caller could not create that job either
    if not plan["can_apply"]:
        raise Failure("\n".join(map(_describe_error, plan["errors"])))
    # The cluster's other warnings would describe the placeholders.
    warnings = [f"Job {it!r} does not exist. An earlier task must create it." for it in missing]
    warnings += [it for it in plan["items"][0]["warnings"] if it.startswith(SCRIPT_WARNINGS)]
    return {**plan["items"][0], "warnings": warnings}


def _missing_upstream(errors: list[dict[str, Any]], known: list[str]) -> str:
    matches = (MISSING_UPSTREAM.match(it["message"]) for it in errors)
    names = (ast.literal_eval(it[1]) for it in matches if it)
    return next((it for it in names if it not in known), "")


def _without_downstream(error: dict[str, Any]) -> dict[str, Any] | None:
    """Return the deletion if only downstream jobs prevent it."""
    if error["status"] != 409 or not HAS_DOWNSTREAM.search(error["message"]):
        return None
    warning = f"An earlier task must allow the deletion: {error['message']}."
    change = {"job": error["job"], "change": "delete", "differences": [], "script_diff": ""}
    return {**change, "warnings": [warning]}


def _describe_error(error: dict[str, Any]) -> str:
    return _with_hint(": ".join(filter(None, (error["field"], error["message"]))), error["hint"])


def apply(cluster: Cluster, desired: dict[str, Any]) -> None:
    try:
        cluster.post("apply", desired)
    except Failure as failure:
        if failure.status not in CONCURRENT_CHANGE:
            raise
        cluster.post("apply", desired)  # the same task may have run for another host


def diff_of(change: dict[str, Any]) -> dict[str, str]:
    lines = [f"{change['change']} job {change['job']}"]
    sides = [("-", "before"), ("+", "after")][change["change"] == "create" :]
    lines += [
        f"{sign}{it['field']}: {json.dumps(it[side], ensure_ascii=False)}"
        for it in change["differences"]
        if it["field"] != "script" or not change["script_diff"]
        for sign, side in sides
    ]
    return {"prepared": "\n".join([*lines, change["script_diff"]])}


def main() -> None:
    module = AnsibleModule(ARGUMENTS, supports_check_mode=True)
    try:
        token = module.params["token"] or token_from_file()
        module.no_log_values.add(token)
        cluster = Cluster({**module.params, "token": token})
        desired = desired_jobs(module.params)
        change = planned_change(cluster, desired, is_check_mode=module.check_mode)
        is_changed = change["change"] != "unchanged"
        if is_changed and not module.check_mode:
            apply(cluster, desired)
    except Failure as failure:
        module.fail_json(str(failure))
    for warning in [*change["warnings"], *number_warnings(desired)]:
        module.warn(f"{module.params['name']}: {warning}")
    module.exit_json(
        changed=is_changed,
        change=change["change"],
        differences=change["differences"],
        diff=diff_of(change) if is_changed else {},
    )


if __name__ == "__main__":
    main()
