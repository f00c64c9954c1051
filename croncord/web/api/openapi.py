"""`/api/v1/openapi.json`: the OpenAPI document, generated from the operations."""

import asyncio
import re
import typing
from collections.abc import Collection, Iterable
from functools import cache
from typing import Any

import msgspec
from aiohttp import web

from croncord import __version__
from croncord.domain.fields import field_types
from croncord.domain.jobs.parameters import JSON_FIELD
from croncord.domain.jobs.schema import one_or_many
from croncord.domain.model import JobSpec
from croncord.operations import NO_CONTENT, AnyOperation, Input, Json, Operation, job_definition
from croncord.web.api.endpoint import KEY_CHARACTERS_MAX, Call, Endpoints, json_response
from croncord.web.api.job_form import JSON_PART
from croncord.web.errors import ProblemDetails
from croncord.web.forms import MULTIPART

_REF = "#/components/schemas/{name}"
CHANGE = "JobChange"
"""Name of the schema for a job merge patch, which has no required fields or defaults."""
DESIRED = "DesiredJob"
"""Name of the schema for a job in a plan."""
PROBLEM = "Problem"
"""Name of the schema for `ProblemDetails`. Generated clients depend on it."""
_IDEMPOTENCY_KEY = {
    "name": "Idempotency-Key",
    "in": "header",
    "required": False,
    "description": "A unique value that makes the request safe to retry. A repeated request returns "
    "the original result, and a different request with the same key gets 422. The key has no effect "
    "on imports or on requests that generate a secret.",
    "schema": {"type": "string", "maxLength": KEY_CHARACTERS_MAX},
}
_GET_OPENAPI = Operation(
    "GET /api/v1/openapi.json", Input, Json, "Get the OpenAPI document for this API"
)


def with_openapi(endpoints: Endpoints) -> Endpoints:
    """Add the endpoint that serves the OpenAPI document for `endpoints` and itself."""

    async def openapi(_call: Call[Input]) -> web.Response:
        return json_response(await asyncio.to_thread(published))

    @cache
    def published() -> Json:
        return describe((*endpoints, _GET_OPENAPI))

    return {**endpoints, _GET_OPENAPI: openapi}


def describe(operations: Collection[AnyOperation]) -> Json:
    types = _types(operations)
    _, components = msgspec.json.schema_components(types, ref_template=_REF)
    problem = components.pop(ProblemDetails.__name__) | {"title": PROBLEM}
    components = {PROBLEM: problem, **components}
    fields = components["JobSpec"]["properties"]
    fields["schedule"] = one_or_many(fields["schedule"])
    components["JobSpec"]["required"].remove("script")
    fields["script"]["description"] = "Required unless `container.image` or `heartbeat` is set"
    # A generated client sends defaults, and an explicit `false` resumes a paused job.
    del fields["paused"]["default"]
    # `JobSpec` documents the definition in responses too, with its constraints and defaults.
    components = {k: v for k, v in components.items() if k not in vars(job_definition)}
    for component in components.values():
        if component.get("properties", {}).get("definition") == _schema(
            job_definition.JobDefinition
        ):
            component["properties"]["definition"] = _schema(JobSpec)
    facts = {k: v for k, v in components["JobAnswer"]["properties"].items() if k not in fields}
    optional = (
        "managed_by",
        "warnings",
        "schedule_summary",
        "pause_note",
        "paused_until",
        "mute",
        "problems",
        "next_ping",
        "unconfirmed_nodes",
        "unreported_runs",
    )
    components["JobAnswer"] = {
        "title": "Job",
        "description": "A job's definition and status. Job lists omit `script`, unless you set `scripts=true`.",
        "type": "object",
        "properties": fields | facts,
        "required": ["name", *(it for it in facts if it not in optional)],
    }
    components[CHANGE] = {
        "title": CHANGE,
        "description": "A JSON merge patch for a job. Include only the JobSpec fields that you want to "
        "change. Set a field to null to restore its default.",
        "type": "object",
        "properties": {name: _patch_of(field, components) for name, field in fields.items()},
    }
    components["JobChanges"]["properties"]["save"]["items"] = _job_or_object("JobSpec")
    components["DesiredJobs"]["properties"]["jobs"]["items"] = _job_or_object(DESIRED)
    components[DESIRED] = components["JobSpec"] | {
        "title": DESIRED,
        "description": "The fields of JobSpec, and `renamed_from`: the current name of a job to rename.",
        "properties": fields | {"renamed_from": {"type": "string"}},
    }
    paths: Json = {}
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _operation(operation)
    _allow_any_fields([paths, components])
    return {
        "openapi": "3.1.0",
        "info": {"title": "CronCord", "version": __version__},
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": components,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _allow_any_fields(value: object) -> None:
    """State that each plain object can have any field. Otherwise openapi-typescript allows none."""
    if isinstance(value, list):
        for item in value:
            _allow_any_fields(item)
    elif isinstance(value, dict):
        if value.get("type") == "object" and "properties" not in value:
            value.setdefault("additionalProperties", True)
        _allow_any_fields(list(value.values()))


def _job_or_object(name: str) -> Json:
    """Describe a job in a list. Any object is accepted: it can use short forms, or get its errors."""
    return {"anyOf": [{"$ref": _REF.format(name=name)}, _schema(Json)]}


def _patch_of(schema: Json, components: Json) -> Json:
    """Return a field's schema for a merge patch: optional, nullable and without defaults."""
    found = components[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema
    if "properties" in found:
        fields = {name: _patch_of(field, components) for name, field in found["properties"].items()}
        found = {"type": "object", "properties": fields}
    else:
        found = {name: value for name, value in schema.items() if name != "default"}
    return {"anyOf": [found, {"type": "null"}]}


def _types(operations: Iterable[AnyOperation]) -> list[Any]:
    found: list[Any] = [ProblemDetails, JobSpec]
    for operation in operations:
        for kind in (operation.body, operation.output):
            if kind not in (None, NO_CONTENT, bytes) and kind not in found:
                found.append(kind)
    return found


def _operation(operation: AnyOperation) -> Json:
    entry: Json = {
        "summary": operation.summary,
        "operationId": _operation_id(operation),
        "parameters": [*_path_parameters(operation), *_query_parameters(operation)],
        "responses": {
            **{
                str(it): _response(operation, it)
                for it in (operation.status, operation.other_status)
                if it
            },
            "default": {
                "description": "Error",
                "content": {
                    "application/problem+json": {"schema": {"$ref": _REF.format(name=PROBLEM)}}
                },
            },
        },
    }
    if operation.method != "GET" and (operation.role is not None or operation.form):
        entry["parameters"].append(_IDEMPOTENCY_KEY)
    if operation.role is None:
        entry["security"] = []
    else:
        entry["description"] = f"Requires the {operation.role} role."
    if operation.body is bytes:
        entry["requestBody"] = {
            "content": _raw("application/octet-stream"),
            "required": not operation.is_lenient,
        }
    elif operation.body is not None:
        media = "application/json"
        schema = _schema(operation.body)
        if operation.method == "PATCH":
            media = "application/merge-patch+json"
            schema = {"$ref": _REF.format(name=CHANGE)} if operation.body is JobSpec else schema
        entry["requestBody"] = {
            "content": {media: {"schema": schema}} | _forms(operation),
            "required": any(field.required for field in msgspec.structs.fields(operation.body)),
        }
    return entry


def _forms(operation: AnyOperation) -> Json:
    """Describe the bodies that can carry a script, or parameter values and input files, instead of JSON."""
    if operation.form is None:
        return {}
    text = {"type": "string"}
    file = {"type": "string", "format": "binary"}
    if operation.form == "job":
        job = {
            "type": "object",
            "description": "One part per field of the job, with dots in nested names such as "
            f"`retries.count`. Repeat a part for a list. `{JSON_PART}` may hold any fields as JSON.",
            "properties": dict.fromkeys(("name", "schedule", "timezone", JSON_PART), text)
            | {"script": file},
            # Without this, TypeScript would take any mistyped JSON body for a form.
            "additionalProperties": text,
        }
        return {MULTIPART: {"schema": job}}
    parts = {
        "type": "object",
        "description": "One part per parameter, with its name. A part with a file name is an input "
        "file, and a part without one is a value.",
        # For a union of file and text, openapi-python-client generates invalid code.
        "additionalProperties": file,
    }
    if operation.form == "run":
        return {
            MULTIPART: {
                "schema": parts | {"properties": {JSON_FIELD: _schema(operation.body)}},
                "encoding": {JSON_FIELD: {"contentType": "application/json"}},
            }
        }
    fields = {"type": "object", "additionalProperties": text}
    return {
        MULTIPART: {"schema": parts},
        "application/x-www-form-urlencoded": {"schema": fields},
    } | _raw("application/octet-stream")


def _operation_id(operation: AnyOperation) -> str:
    words = re.findall(r"[a-z]+", operation.path.removeprefix("/api/v1"))
    return "_".join((operation.method.lower(), *words))


def _path_parameters(operation: AnyOperation) -> list[Json]:
    return [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in operation.path_parameters
    ]


def _query_parameters(operation: AnyOperation) -> list[Json]:
    required = {f.name for f in msgspec.structs.fields(operation.query) if f.required}
    return [
        {
            "name": name,
            "in": "query",
            "required": name in required,
            "schema": msgspec.json.schema(annotation),
        }
        for name, annotation in field_types(operation.query).items()
    ]


def _response(operation: AnyOperation, status: int) -> Json:
    if operation.output is NO_CONTENT or status == 204:
        return {"description": "Success"}
    content: Json = {}
    if operation.output is not bytes:
        content["application/json"] = {"schema": _schema(operation.output)}
    return {"description": "Success", "content": content | _raw(*operation.media)}


def _raw(*media: str) -> Json:
    """Describe non-JSON bodies. Client generators skip a media type that has no schema."""
    text = {"type": "string"}
    data = {"type": "string", "format": "binary"}
    return {each: {"schema": text if each.startswith("text/") else data} for each in media}


def _schema(kind: Any) -> Json:
    if typing.get_origin(kind) is list:
        return {"type": "array", "items": _schema(typing.get_args(kind)[0])}
    if typing.get_origin(kind) is dict:
        return {"type": "object"}
    return {"$ref": _REF.format(name=kind.__name__)}
