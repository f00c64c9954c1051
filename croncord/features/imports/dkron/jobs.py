"""Importer for Dkron jobs: the response of `GET /v1/jobs`, or job files for its API.

Field semantics follow the Dkron 4 documentation. A job without tags runs on all nodes. The tag
`role: web:1` selects one matching node, and `role: web` selects all matching nodes.
"""

import re
import shlex
from collections import Counter
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from croncord.errors import ConfigError
from croncord.features.imports.dkron.http import HTTP_CONFIG, take_request
from croncord.features.imports.dkron.schedule import fill_in, go_seconds, read_schedule
from croncord.features.imports.source_job import Found, Refused, free_name, json_of, table, whole
from croncord.features.imports.timing import Bounded, Once, WallTimes
from croncord.text.files import decode_text

_OVERLAPS = {"": "allow", "allow": "allow", "forbid": "skip", "replace": "replace"}
_CONFIG = frozenset(
    {"shell", "command", "env", "cwd", "timeout", "su", "mem_limit", "mem_limit_kb"}
)
_EXECUTORS = {
    "shell": _CONFIG,
    "http": HTTP_CONFIG,
    "docker": frozenset({"image", "volumes", "command", "env"}),
}
_OWN_TAGS = {"server": None, "role": "dkron", "region": "global"}
"""Tags that Dkron sets on its nodes, each with the value to ignore; None ignores any value."""
_PIECE = re.compile(
    r"""\\(?P<escaped>.) | '(?P<single>[^']*)' | "(?P<double>(?:\\.|[^"\\])*)"
    | (?P<plain>`[^`]*` | \$\([^)]*\) | \$ | [^\\'"`$();&|<>\ \t\r\n]+)
    | (?P<space>[\ \t\r\n]+) | (?P<operator>[;&|<>])""",
    re.DOTALL | re.VERBOSE,
)
"""Command tokens as defined by go-shellwords, which Dkron uses to split commands."""
_UNITS = {
    "": 0,
    "B": 0,
    "BYTES": 0,
    "K": 1,
    "KB": 1,
    "M": 2,
    "MB": 2,
    "G": 3,
    "GB": 3,
    "T": 4,
    "TB": 4,
}
"""Powers of 1024."""
_ZERO_TIME = "0001-01-01"

Record = Mapping[str, Any]


def read_dkron(data: bytes, *, name: str, timezone: str) -> list[Found]:
    """Return all jobs in a file; `timezone` is that of the Dkron servers.

    Raises ConfigError if the file contains no Dkron jobs.
    """
    value = json_of(decode_text(data, name), name)
    jobs = [value] if isinstance(value, dict) else value
    if (
        not isinstance(jobs, list)
        or not jobs
        or not all(isinstance(job, dict) and job.get("name") for job in jobs)
    ):
        raise ConfigError(
            f"{name} contains no Dkron jobs",
            hint="Use the response from /v1/jobs: curl http://dkron:8080/v1/jobs > jobs.json",
        )
    taken: set[str] = set()
    names = {str(job["name"]): free_name(str(job["name"]), taken, "2") for job in jobs}
    found = {str(job["name"]): _read(job, names, timezone) for job in jobs}
    for job_name, times in Counter(str(job["name"]) for job in jobs).items():
        if times > 1:
            found[job_name].remarks.append(
                f"the file defines this job {times} times; the last definition is used"
            )
    while any(_check_parent(job, found) for job in jobs):
        pass  # a rejection propagates from parent to child
    return list(found.values())


def _read(job: Record, names: Mapping[str, str], timezone: str) -> Found:
    found = Found(str(job["name"]))
    fields: dict[str, Any] = {"name": names[str(job["name"])]}
    try:
        _take_command(job, fields, found)
        _take_schedule(job, fields, found, names, timezone)
        _take_target(job, fields, found)
        _take_concurrency(job, fields, found)
        _remark(job, found)
    except Refused as why:
        found.refusal = str(why)
        found.times = None
        return found
    fields["paused"] = bool(job.get("disabled")) or "container" in fields
    shown = str(job.get("displayname") or "").strip()
    origin = f"From Dkron, job {job['name']}"
    fields["description"] = (f"{origin}: {shown}" if shown else origin)[:4000]
    owner = str(job.get("owner") or "")
    email = str(job.get("owner_email") or "")
    if owner or email:
        fields["owner"] = " ".join(filter(None, (owner, f"<{email}>" if email else "")))[:128]
    found.fields = fields
    return found


def _take_concurrency(job: Record, fields: dict[str, Any], found: Found) -> None:
    concurrency = str(job.get("concurrency") or "")
    if concurrency not in _OVERLAPS:
        raise Refused(f"unknown concurrency policy {concurrency!r}")
    fields["overlap"] = _OVERLAPS[concurrency]
    fields["misfire"] = {"policy": "skip"}
    if whole(job, "retries"):
        fields["retries"] = {"count": whole(job, "retries"), "delay_seconds": 0}
        found.remarks.append(
            "retries start immediately, whereas Dkron uses an increasing delay (see retries.delay_seconds)"
        )


def _remark(job: Record, found: Found) -> None:
    for name in sorted(table(job, "processors").keys() - {"log"}):
        found.remarks.append(
            f"the processor {name} is not imported: CronCord stores the logs itself"
        )
    if job.get("metadata"):
        found.remarks.append("metadata is not imported")
    if job.get("ephemeral"):
        found.remarks.append("ephemeral is not supported: the job is not deleted after it runs")


def _take_command(job: Record, fields: dict[str, Any], found: Found) -> None:
    executor = str(job.get("executor") or "")
    if executor not in _EXECUTORS:
        raise Refused(
            f"the job uses the executor {executor or '(none)'}; only the shell, http and docker executors are supported"
        )
    config = table(job, "executor_config")
    unsupported = sorted(
        name for name in config.keys() - _EXECUTORS[executor] if config[name] not in ("", None)
    )
    if unsupported:
        raise Refused(f"executor_config has unsupported fields: {', '.join(unsupported)}")
    take = {"shell": _take_script, "http": take_request, "docker": _take_container}[executor]
    take(config, fields, found)
    _take_environment(config, fields, found)


def _take_container(config: Record, fields: dict[str, Any], found: Found) -> None:
    """Convert the docker executor of Dkron Pro, whose lists are comma-separated."""
    command, volumes = (
        [it.strip() for it in str(config.get(name) or "").split(",") if it.strip()]
        for name in ("command", "volumes")
    )
    if len(command) == 1:
        command, operator = _words(command[0])
        if operator:
            raise Refused(
                f"the command contains `{operator}`; create the job with container.image and a script"
            )
    fields["script"] = ""
    fields["container"] = {
        "image": str(config.get("image") or ""),
        "volumes": volumes,
        "command": command,
    }
    found.remarks.append(
        "a new container job is imported paused; before you resume it, set container.use_entrypoint "
        "if the command is meant for the image's ENTRYPOINT, check user, "
        "and set container_runtime and container_volume on its nodes"
    )


def _take_script(config: Record, fields: dict[str, Any], found: Found) -> None:
    command = str(config.get("command") or "")
    if not command.strip():
        raise Refused("the job has no command")
    fields["script"] = _script(command, config, found)
    if "ENV_JOB_NAME" in command:
        found.remarks.append(
            "the command reads ENV_JOB_NAME; in CronCord, use CRONCORD_JOB instead"
        )
    if config.get("timeout"):
        seconds = go_seconds(str(config["timeout"]))
        if seconds:
            fields["timeout_seconds"] = max(1, round(seconds))
    if memory := _bytes(str(config.get("mem_limit") or "")) or whole(config, "mem_limit_kb") * 1024:
        fields["limits"] = {"memory_bytes": memory}


def _take_environment(config: Record, fields: dict[str, Any], found: Found) -> None:
    environment = [pair for pair in str(config.get("env") or "").split(",") if pair.strip()]
    if any("=" not in pair for pair in environment):
        raise Refused("env must be a comma-separated list of NAME=value pairs")
    if environment:
        pairs = (pair.strip().partition("=") for pair in environment)
        fields["environment"] = {name: value for name, _, value in pairs}
    if config.get("cwd"):
        fields["working_directory"] = str(config["cwd"])
    user, _, group = str(config.get("su") or "").partition(":")
    if user:
        fields["user"] = user
    if group:
        found.remarks.append(
            f"the group {group} is not imported: the job runs with the groups of its user"
        )


def _bytes(text: str) -> int:
    """Convert a size such as `512MB` to bytes; 0 if `text` is empty. Raises Refused."""
    match = re.fullmatch(r"\s*([0-9]+(?:\.[0-9]*)?)([A-Z]*)\s*", text.upper())
    if text and (not match or match[2] not in _UNITS):
        raise Refused(f"mem_limit must be a size such as 512MB, not {text!r}")
    return int(float(match[1]) * 1024 ** _UNITS[match[2]]) if match else 0


def _script(command: str, config: Record, found: Found) -> str:
    if str(config.get("shell") or "").lower() in ("1", "t", "true"):
        return f"#!/bin/sh\n{command}\n"
    words, operator = _words(command)
    if not words:
        raise Refused("the job has no command")
    if operator:
        found.remarks.append(
            f"Dkron ran the command without a shell, as `{shlex.join(words)}`, and ignored everything "
            f"from `{operator}` onward; the imported job does the same"
        )
    return f"#!/bin/sh\nexec {shlex.join(words)}\n"


def _words(command: str) -> tuple[list[str], str]:
    """Split a command into arguments; also return the operator that ends it. Raises Refused."""
    words: list[str] = []
    word: str | None = None
    position = 0
    while position < len(command):
        piece = _PIECE.match(command, position)
        if piece is None:
            raise Refused("the command has an unmatched quote or bracket")
        position = piece.end()
        kind = piece.lastgroup
        text = piece[piece.lastgroup or 0]
        if kind == "operator":
            if text == ">" and word and word[0] in "0123456789":
                word = None  # the 2 of `2>`
            break
        if kind == "space":
            words += [] if word is None else [word]
            word = None
            continue
        if kind == "escaped":
            text = _unescaped(text)
        elif kind == "double":
            text = re.sub(r"\\(.)", lambda match: _unescaped(match[1]), text, flags=re.DOTALL)
        word = (word or "") + text
    else:
        text = ""
    return words + ([] if word is None else [word]), text


def _unescaped(character: str) -> str:
    return {"t": "\t", "n": "\n"}.get(character, character)


def _take_schedule(
    job: Record, fields: dict[str, Any], found: Found, names: Mapping[str, str], timezone: str
) -> None:
    parent = str(job.get("parent_job") or "")
    if parent:
        if parent not in names:
            raise Refused(f"the job depends on {parent}, which is not in the file")
        fields["after"] = [{"job": names[parent], "on": "success"}]
        fields["schedule"] = ["@manual"]
        return
    schedule = fill_in(str(job.get("schedule") or ""), str(job["name"]))
    own_zone = str(job.get("timezone") or timezone)
    by_server = schedule.lstrip().startswith("@")
    converted = read_schedule(schedule, timezone if by_server else own_zone)
    if converted.remark:
        found.remarks.append(converted.remark)
    if by_server and own_zone != timezone and isinstance(converted.times, WallTimes):
        found.remarks.append(
            f"for the schedule {schedule}, Dkron ignores the job's time zone {own_zone} and uses its server's time zone; "
            f"the imported job uses {timezone} (set by --tz)"
        )
    fields |= {"schedule": [converted.expression], "timezone": converted.timezone, "dst": "every"}
    start = _instant(job, "starts_at")
    end = _instant(job, "expires_at")
    if start:
        fields["start_at"] = start.isoformat()
    if end:
        fields["end_at"] = end.isoformat()
    if isinstance(converted.times, WallTimes | Once):
        found.times = Bounded(converted.times, start, end)


def _instant(job: Record, name: str) -> datetime | None:
    value = job.get(name)
    if not value or str(value).startswith(_ZERO_TIME):
        return None
    try:
        moment = datetime.fromisoformat(str(value))
    except ValueError:
        raise Refused(f"{name} must be a timestamp, not {value!r}") from None
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).astimezone(UTC)


def _take_target(job: Record, fields: dict[str, Any], found: Found) -> None:
    tags = table(job, "tags")
    labels: dict[str, str] = {}
    counts: list[int] = []
    for tag, wanted in tags.items():
        value, *rest = str(wanted).split(":")
        if len(rest) == 1:
            counts.append(int(rest[0]) if rest[0].isdecimal() else 0)
        if tag not in _OWN_TAGS or _OWN_TAGS[tag] not in (value, None):
            labels[str(tag)] = value
    if counts and min(counts) != 1:
        raise Refused(
            f"Dkron runs the job on {min(counts)} of the matching nodes, but CronCord can run a job only on one node or on all matching nodes"
        )
    target: dict[str, Any] = {"labels": labels} if labels else {}
    target["every_node"] = not counts
    fields["target"] = target
    if labels:
        wanted = " ".join(f"--label {tag}={value}" for tag, value in labels.items())
        found.remarks.append(
            f"the job runs only on nodes with matching labels; start those nodes with: serve {wanted}"
        )
    if "server" in tags:
        found.remarks.append("the server tag is ignored: CronCord treats every node as a server")


def _check_parent(job: Record, found: Mapping[str, Found]) -> bool:
    """Reject a job whose parent is rejected; return whether it was newly rejected."""
    own = found[str(job["name"])]
    parent = found.get(str(job.get("parent_job") or ""))
    if parent is None or not parent.refusal or own.refusal:
        return False
    own.refusal = f"the job depends on {parent.label}, which is not imported"
    own.fields = {}
    return True
