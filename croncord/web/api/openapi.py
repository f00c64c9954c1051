"""`/api/v1/openapi.json`: the OpenAPI document, generated from the endpoint table."""

import asyncio
import re
import typing
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Any

import msgspec
from aiohttp import web

from croncord import __version__
from croncord.domain.fields import field_types
from croncord.domain.jobs.parameters import JSON_FIELD
from croncord.domain.jobs.schema import one_or_many
from croncord.domain.model import JobSpec
from croncord.operations import Json, job_definition
from croncord.web.api.endpoint import KEY_CHARACTERS_MAX, Call, Endpoint, NoQuery, json_response
from croncord.web.errors import Problem
from croncord.web.forms import MULTIPART

_REF = "#/components/schemas/{name}"
CHANGE = "JobChange"
"""Name of the schema for a job merge patch, which has no required fields or defaults."""
_IDEMPOTENCY_KEY = {
    "name": "Idempotency-Key",
    "in": "header",
    "required": False,
    "description": "A unique value that makes the request safe to retry. A repeated request returns "
    "the original result, and a different request with the same key gets 422. The key has no effect "
    "on imports or on requests that generate a secret.",
    "schema": {"type": "string", "maxLength": KEY_CHARACTERS_MAX},
}


def openapi_endpoint(others: Sequence[Endpoint]) -> Endpoint:
    """Return the endpoint that serves the OpenAPI document for `others` and itself."""

    async def openapi(call: Call[NoQuery]) -> web.Response:  # noqa: ARG001  # as all handlers
        return json_response(await asyncio.to_thread(published))

    @cache
    def published() -> Json:
        return describe((*others, endpoint))

    endpoint = Endpoint(
        method="GET",
        path="/api/v1/openapi.json",
        handler=openapi,
        summary="Get the OpenAPI document for this API",
        answer=dict[str, Any],
    )
    return endpoint


def describe(endpoints: Sequence[Endpoint]) -> Json:
    types = _types(endpoints)
    _, components = msgspec.json.schema_components(types, ref_template=_REF)
    components = dict(components)
    fields = components["JobSpec"]["properties"]
    fields["schedule"] = one_or_many(fields["schedule"])
    # `JobSpec` documents the definition in responses too, with its constraints and defaults.
    components = {k: v for k, v in components.items() if k not in vars(job_definition)}
    components["JobVersion"]["properties"]["definition"] = _schema(JobSpec)
    facts = {k: v for k, v in components["JobAnswer"]["properties"].items() if k not in fields}
    components["JobAnswer"] = {
        "title": "Job",
        "description": "A job's definition and status. Job lists omit `script`, unless you set `scripts=true`.",
        "type": "object",
        "properties": fields | facts,
        "required": ["name", *facts],
    }
    components[CHANGE] = {
        "title": CHANGE,
        "description": "A JSON merge patch for a job. Include only the JobSpec fields that you want to "
        "change. Set a field to null to restore its default.",
        "type": "object",
        "properties": {name: _patch_of(field, components) for name, field in fields.items()},
    }
    paths: Json = {}
    for endpoint in endpoints:
        paths.setdefault(endpoint.path, {})[endpoint.method.lower()] = _operation(endpoint)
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


def _patch_of(schema: Json, components: Json) -> Json:
    """Return a field's schema for a merge patch: optional, nullable and without defaults."""
    found = components[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema
    if "properties" in found:
        fields = {name: _patch_of(field, components) for name, field in found["properties"].items()}
        found = {"type": "object", "properties": fields}
    else:
        found = {name: value for name, value in schema.items() if name != "default"}
    return {"anyOf": [found, {"type": "null"}]}


def _types(endpoints: Iterable[Endpoint]) -> list[Any]:
    found: list[Any] = [Problem, JobSpec]
    for endpoint in endpoints:
        for kind in (endpoint.body, endpoint.answer):
            if kind not in (None, bytes) and kind not in found:
                found.append(kind)
    return found


def _operation(endpoint: Endpoint) -> Json:
    operation: Json = {
        "summary": endpoint.summary,
        "operationId": _operation_id(endpoint),
        "parameters": [*_path_parameters(endpoint.path), *_query_parameters(endpoint)],
        "responses": {
            **{
                str(it): _response(endpoint, it)
                for it in (endpoint.status, endpoint.other_status)
                if it
            },
            "default": {
                "description": "Error",
                "content": {"application/problem+json": {"schema": _schema(Problem)}},
            },
        },
    }
    if endpoint.method != "GET" and (endpoint.role is not None or endpoint.form):
        operation["parameters"].append(_IDEMPOTENCY_KEY)
    if endpoint.role is None:
        operation["security"] = []
    else:
        operation["description"] = f"Requires the {endpoint.role} role."
    if endpoint.body is bytes:
        operation["requestBody"] = {
            "content": _raw("application/octet-stream"),
            "required": not endpoint.is_lenient,
        }
    elif endpoint.body is not None:
        media, schema = "application/json", _schema(endpoint.body)
        if endpoint.method == "PATCH":
            media = "application/merge-patch+json"
            schema = {"$ref": _REF.format(name=CHANGE)} if endpoint.body is JobSpec else schema
        operation["requestBody"] = {
            "content": {media: {"schema": schema}} | _forms(endpoint),
            "required": any(field.required for field in msgspec.structs.fields(endpoint.body)),
        }
    return operation


def _forms(endpoint: Endpoint) -> Json:
    """Describe the bodies that can carry parameter values and input files instead of JSON."""
    if endpoint.form is None:
        return {}
    text, file = {"type": "string"}, {"type": "string", "format": "binary"}
    parts = {
        "type": "object",
        "description": "One part per parameter, with its name. An input file needs a file name.",
        "additionalProperties": {"anyOf": [file, text]},
    }
    if endpoint.form == "run":
        return {
            MULTIPART: {
                "schema": parts | {"properties": {JSON_FIELD: _schema(endpoint.body)}},
                "encoding": {JSON_FIELD: {"contentType": "application/json"}},
            }
        }
    fields = {"type": "object", "additionalProperties": text}
    return {
        MULTIPART: {"schema": parts},
        "application/x-www-form-urlencoded": {"schema": fields},
    } | _raw("application/octet-stream")


def _operation_id(endpoint: Endpoint) -> str:
    words = re.findall(r"[a-z]+", endpoint.path.removeprefix("/api/v1"))
    return "_".join((endpoint.method.lower(), *words))


def _path_parameters(path: str) -> list[Json]:
    return [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in re.findall(r"{(\w+)}", path)
    ]


def _query_parameters(endpoint: Endpoint) -> list[Json]:
    required = {f.name for f in msgspec.structs.fields(endpoint.query) if f.required}
    return [
        {
            "name": name,
            "in": "query",
            "required": name in required,
            "schema": msgspec.json.schema(annotation),
        }
        for name, annotation in field_types(endpoint.query).items()
    ]


def _response(endpoint: Endpoint, status: int) -> Json:
    if endpoint.answer is None or status == 204:
        return {"description": "Success"}
    content: Json = {}
    if endpoint.answer is not bytes:
        content["application/json"] = {"schema": _schema(endpoint.answer)}
    return {"description": "Success", "content": content | _raw(*endpoint.media)}


def _raw(*media: str) -> Json:
    """Describe non-JSON bodies. Client generators skip a media type that has no schema."""
    text, data = {"type": "string"}, {"type": "string", "format": "binary"}
    return {each: {"schema": text if each.startswith("text/") else data} for each in media}


def _schema(kind: Any) -> Json:
    if typing.get_origin(kind) is list:
        return {"type": "array", "items": _schema(typing.get_args(kind)[0])}
    if typing.get_origin(kind) is dict:
        return {"type": "object"}
    return {"$ref": _REF.format(name=kind.__name__)}
