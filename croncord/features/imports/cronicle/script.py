"""Conversion of a Cronicle event's script, user, working directory and environment.

Scripts run through Cronicle's shell plugin. Because the user and directory are plugin settings,
installations often have copies of it with other IDs and custom parameters, which scripts receive as
variables (see Cronicle's plugin documentation).
"""

import re
from collections.abc import Mapping
from typing import Any

from croncord.features.imports.cronicle.export import Record
from croncord.features.imports.cronicle.http import take_request
from croncord.features.imports.source_job import Found, Refused, is_on

_PROGRAMS = {"shellplug": "shell-plugin.js", "urlplug": "url-plugin.js"}
"""The programs of the built-in plugins, for a file that does not list its plugins."""
_VARIABLES = {
    "JOB_ID": "CRONCORD_RUN_ID",
    "JOB_EVENT": "CRONCORD_JOB_ID",
    "JOB_EVENT_TITLE": "CRONCORD_JOB",
    "JOB_HOSTNAME": "CRONCORD_NODE",
    "JOB_NOW": "CRONCORD_NOMINAL_TIME",
    "JOB_SOURCE": "CRONCORD_TRIGGER",
}
"""Cronicle's environment variables, with their CronCord equivalents."""
_CRONICLE_VARIABLE = re.compile(
    r"\b(?:CRONICLE|JOB_(?:ALGO|CATCH_UP|CATEGORY|CATEGORY_TITLE|CHAIN|CHAIN_ERROR|COMMAND|EVENT|EVENT_TITLE"
    r"|HOSTNAME|ID|LOG|MULTIPLEX|NOTES|NOTIFY_FAIL|NOTIFY_SUCCESS|NOW|PLUGIN|PLUGIN_TITLE|RETRIES|SOURCE"
    r"|STAGGER|TIMEOUT|TIMEZONE|TIME_START|WEB_HOOK))\b"
)
"""Matches the variables that Cronicle documents."""


def take_script(event: Record, plugin: Record | None, fields: dict[str, Any], found: Found) -> None:
    """Import an event's script; `plugin` is None if the file lacks it. Raises Refused."""
    name = str(event.get("plugin") or "")
    program = str(plugin.get("command")) if plugin else _PROGRAMS.get(name, "")
    if "url-plugin.js" in program:
        own = event.get("params")
        params = (own if isinstance(own, dict) else {}) | _params(event, plugin or {})
        take_request(event, params, fields, found)
        _take_environment(plugin or {}, {}, fields, found)
        return
    if "shell-plugin.js" not in program:
        raise Refused(
            f"the event uses the plugin {name or '(none)'}; only shell scripts and HTTP requests are imported"
        )
    params = _params(event, plugin or {})
    script = params.pop("script", None)
    if not script:
        raise Refused("the event has no script")
    fields["script"] = str(script)
    if is_on(params.pop("json", 0)):
        found.remarks.append(
            "JSON that the script prints is not interpreted; it is stored as ordinary log lines"
        )
    if is_on(params.pop("annotate", 0)):
        found.remarks.append("log lines are not prefixed with a timestamp")
    _take_environment(plugin or {}, params, fields, found)
    used = set(_CRONICLE_VARIABLE.findall(fields["script"]))
    if known := sorted(used & _VARIABLES.keys()):
        ours = ", ".join(_VARIABLES[variable] for variable in known)
        found.remarks.append(
            f"the script reads {', '.join(known)}; in CronCord, use {ours} instead"
        )
    if others := sorted(used - _VARIABLES.keys()):
        found.remarks.append(f"the script reads {', '.join(others)}, which CronCord does not set")


def _params(event: Record, plugin: Record) -> dict[str, Any]:
    """Return the parameters that the plugin declares; events keep those of former plugins too."""
    params = event.get("params")
    params = params if isinstance(params, dict) else {}
    listed = plugin.get("params")
    if not isinstance(listed, list):
        return {name: params[name] for name in ("script", "json", "annotate") if name in params}
    values = {}
    for one in listed:
        if isinstance(one, dict):
            name = str(one.get("id"))
            default = one.get("value")
            values[name] = default if one.get("type") == "hidden" else params.get(name, default)
    return values


def _take_environment(
    plugin: Record, params: Mapping[str, Any], fields: dict[str, Any], found: Found
) -> None:
    """Import the plugin's user, directory and variables. Its parameters become variables too."""
    user, group = (str(plugin.get(name) or "") for name in ("uid", "gid"))
    if user:
        fields["user"] = "root" if user == "0" else user
        if fields["user"].isdecimal():
            found.remarks.append(
                f"the user is the numeric ID {user}; set the job's user to the username instead"
            )
    if group:
        found.remarks.append(
            f"the group {group} is not imported: the job runs with the groups of its user"
        )
    if plugin.get("cwd"):
        fields["working_directory"] = str(plugin["cwd"])
    variables = {}
    if isinstance(own := plugin.get("env"), dict):
        variables = {str(name): _text(value) for name, value in own.items()}
    for name, value in params.items():
        text, unknown = _expand_variables(_text(value), variables)
        if unknown:
            found.remarks.append(
                f"the variable {name.upper()} is not imported: {text!r} refers to the unknown variable {unknown}"
            )
        else:
            variables[name.upper()] = text
    if variables:
        fields["environment"] = variables


def _text(value: object) -> str:
    """Convert a JSON value to a string as JavaScript does."""
    if value is None:
        return ""
    return str(value).lower() if isinstance(value, bool) else str(value)


def _expand_variables(text: str, variables: Mapping[str, str]) -> tuple[str, str]:
    """Expand the variables in a parameter, or return it unchanged with the first unknown one."""
    names = re.findall(r"(?<!\\)\$(\w+)", text)
    if unknown := next((name for name in names if name not in variables), ""):
        return text, unknown
    return re.sub(r"(\\?)\$(\w+)", lambda m: f"${m[2]}" if m[1] else variables[m[2]], text), ""
