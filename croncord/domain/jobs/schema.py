"""JSON Schema of job definitions for editors, generated from the job types.

It covers only type constraints. Schedules, time zones and script size are validated when the job is
saved. CronCord rejects everything that the schema rejects.
"""

from typing import Any, Final

import msgspec

from croncord.domain.jobs.field_table import LOG_TEXTS
from croncord.domain.jobs.validation import READ_ONLY
from croncord.domain.model import JobSpec
from croncord.domain.spellings import SECONDS_SUFFIX, SIZE_SUFFIXES

DIALECT: Final = "https://json-schema.org/draft/2020-12/schema"
_REF: Final = "#/$defs/{name}"

Schema = dict[str, Any]

_HEARTBEAT: Final[Schema] = {
    "required": ["heartbeat"],
    "properties": {"heartbeat": {"const": True}},
}
_WITH_CONTAINER: Final[Schema] = {
    "required": ["container"],
    "properties": {"container": {"anyOf": [{"type": "object"}, {"type": "string"}]}},
}


def one_or_many(schedule: Schema) -> Schema:
    """Return the schema of `schedule`, which may be one expression or a list of them."""
    return {
        "description": "A cron expression, or a list of them",
        "oneOf": [schedule["items"], {k: v for k, v in schedule.items() if k != "default"}],
        "default": "@manual",
    }


def or_text(quantity: Schema, description: str) -> Schema:
    """Return the schema of a duration or size, which also accepts text with a unit."""
    default = {"default": quantity["default"]} if "default" in quantity else {}
    number = {key: value for key, value in quantity.items() if key != "default"}
    return {
        "description": description,
        "anyOf": [*number.get("anyOf", [number]), {"type": "string"}],
        **default,
    }


def or_scalar(text: Schema) -> Schema:
    """Return a string schema that also accepts numbers and booleans."""
    return _or(text, {"type": ["number", "boolean"]})


def _or(schema: Schema, short: Schema) -> Schema:
    """Return a schema that also accepts a short form."""
    kept = {key: value for key, value in schema.items() if key == "default"}
    full = {key: value for key, value in schema.items() if key != "default"}
    return {"anyOf": [full, short], **kept}


def _add_spellings(struct: Schema) -> None:
    """Accept choices in any case, sizes and durations as text, and durations by short names."""
    properties = struct["properties"]
    for name, schema in list(properties.items()):
        if name.endswith(SECONDS_SUFFIX):
            short = name.removesuffix(SECONDS_SUFFIX)
            properties[name] = properties[short] = or_text(
                schema, "Seconds, or text such as 5 min or 1h30m"
            )
            struct.setdefault("dependentSchemas", {})[short] = {"not": {"required": [name]}}
        elif name.endswith(SIZE_SUFFIXES):
            properties[name] = or_text(schema, "Bytes, or text such as 512M or 2GiB")
        else:
            properties[name] = _in_any_case(schema)


def _in_any_case(schema: Schema) -> Schema:
    if "items" in schema:
        return schema | {"items": _in_any_case(schema["items"])}
    if "anyOf" in schema:
        return schema | {"anyOf": [_in_any_case(it) for it in schema["anyOf"]]}
    if "enum" not in schema:
        return schema
    words = (
        "".join(f"[{c}{c.upper()}]" if c.isalpha() else c for c in it) for it in schema["enum"]
    )
    return _or(schema, {"type": "string", "pattern": f"^({'|'.join(words)})$"})


def job_schema() -> Schema:
    """Return the schema of one job, as the API and `job apply` read it."""
    _, components = msgspec.json.schema_components([JobSpec], ref_template=_REF)
    defs = {name: _with_short_description(schema) for name, schema in components.items()}
    for struct in defs.values():
        _add_spellings(struct)
    parameter = defs["Parameter"]["properties"]
    parameter["default"] = or_scalar(parameter["default"])
    parameter["choices"]["items"] = or_scalar(parameter["choices"]["items"])
    job = defs.pop("JobSpec")
    properties = job["properties"]
    properties["schedule"] = one_or_many(properties["schedule"])
    for name in ("after", "wait_for"):
        properties[name]["items"] = _or(properties[name]["items"], {"type": "string"})
        properties[name] = _or(properties[name], {"type": "string"})
    for name in LOG_TEXTS:
        properties[name] = _or(properties[name], properties[name]["items"])
    items = defs["ForEach"]["properties"]["items"]
    variables = properties["environment"]
    items["items"] = _or(items["items"], {"type": "number"})
    variables["additionalProperties"] = _or(variables["additionalProperties"], {"type": "number"})
    container = defs["Container"]["properties"]
    for name, short in (("command", "string"), ("args", "string"), ("user", "integer")):
        container[name] = _or(container[name], {"type": short})
    job |= {"required": ["name"], "anyOf": [{"required": ["script"]}, _WITH_CONTAINER, _HEARTBEAT]}
    properties |= {
        "container": _or(properties["container"], {"type": "string"}),
        "for_each": _or(properties["for_each"], items),
        "retries": _or(properties["retries"], defs["Retries"]["properties"]["count"]),
        "description": _or(properties["description"], {"type": "null"}),
        "owner": _or(properties["owner"], {"type": "null"}),
    }
    properties |= {name: {"readOnly": True} for name in sorted(READ_ONLY)}
    return {
        "$schema": DIALECT,
        "title": "CronCord job",
        **{key: value for key, value in job.items() if key != "title"},
        "$defs": dict(sorted(defs.items())),
    }


def file_schema() -> Schema:
    """Return the schema of a `job apply` file: one job, a list of them, or `jobs`.

    In a file, `script_file` may replace `script`, and `renamed_from` renames a job.
    """
    job = job_schema()
    defs = job.pop("$defs")
    del job["$schema"]
    job["properties"]["script_file"] = {
        "type": "string",
        "description": "Path of the script, relative to this job file",
    }
    job["properties"]["renamed_from"] = {
        "type": "string",
        "description": "The previous name of the job, which keeps its ID and run history",
    }
    job["properties"]["$schema"] = schema_url = {"type": "string", "description": "For editors"}
    job["anyOf"].append({"required": ["script_file"]})
    job["not"] = {"required": ["script", "script_file"]}
    jobs = {"type": "array", "items": {"$ref": "#/$defs/Job"}}
    several = {
        "type": "object",
        "properties": {"jobs": jobs, "$schema": schema_url},
        "patternProperties": {"^x-": {}},
        "required": ["jobs"],
        "additionalProperties": False,
    }
    return {
        "$schema": DIALECT,
        "title": "CronCord jobs",
        "anyOf": [several, {"$ref": "#/$defs/Job"}, jobs],
        "$defs": {"Job": job, **defs},
    }


def _with_short_description(schema: Schema) -> Schema:
    """Shorten a type's description to its first line."""
    description = schema.get("description", "")
    return schema | ({"description": description.partition("\n")[0]} if description else {})
