"""The pages of the HTTP API, from the OpenAPI document."""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from croncord.features.web import ENDPOINTS
from croncord.web.api.openapi import CHANGE, DESIRED, describe
from docs.generate.api_conventions import CONVENTIONS, INTRODUCTION
from docs.generate.api_types import Json, requirement, type_text
from docs.generate.markdown import IncompleteReference, Page, code, sentence, table


class _Resource(NamedTuple):
    """The endpoints of one page."""

    name: str
    title: str
    about: str
    paths: str
    """A pattern for the start of their paths after `/api/v1/`. The last resource that matches wins."""


_RESOURCES: Final = (
    _Resource("jobs", "Jobs", "Create, read, edit, pause, run and delete jobs", "jobs|tags"),
    _Resource(
        "runs", "Runs", "Inspect and control runs; read logs, artifacts and live events", "runs|logs|events"
    ),
    _Resource("problems", "Problems", "List and acknowledge open problems", "problems"),
    _Resource("failures", "Failures", "List, rerun and acknowledge open failures", "failures"),
    _Resource(
        "bulk", "Bulk changes", "Plan, apply, import and edit many jobs at once", "jobs:(plan|apply|import|edit)"
    ),
    _Resource(
        "deleted-jobs", "Deleted jobs", "Delete several jobs; list, restore and purge deleted jobs",
        "deleted-jobs|jobs:delete",
    ),
    _Resource("workflows", "Workflows", "Read workflows and workflow runs", "workflows|flows"),
    _Resource("backfills", "Backfills", "Run a job for past scheduled times", "jobs/{job}/backfill"),
    _Resource(
        "schedules", "Schedules and calendars", "Preview schedules, read the timeline and manage calendars",
        "schedule|timeline|calendars",
    ),
    _Resource(
        "webhooks", "Webhooks and ping URLs", "Manage and call webhook triggers and ping URLs",
        "jobs/{job}/addresses|start|ping",
    ),
    _Resource("notifications", "Notifications", "Manage channels and settings; read the delivery history", "notifications"),
    _Resource("secrets", "Secrets", "Manage and check secrets", "secrets"),
    _Resource("sources", "Git sources", "Manage and sync git sources", "sources"),
    _Resource(
        "discovery", "Discovery", "List, adopt and release the cron jobs and timers of the nodes", "discovered"
    ),
    _Resource("nodes", "Nodes", "List, drain, reserve and remove nodes", "nodes"),
    _Resource(
        "cluster", "Cluster", "Health, metrics, pauses, join tokens, backups and the OpenAPI document",
        "cluster|/healthz|/readyz|/metrics|openapi",
    ),
    _Resource(
        "users", "Users and tokens", "Manage users, API tokens, sessions and saved views",
        "me|users|tokens|credentials|sessions|setup-link|signin-link|views",
    ),
    _Resource("audit", "Audit log", "Read and verify the audit log", "audit"),
)  # fmt: skip
_SHARED: Final = _Resource(
    "schemas", "Shared schemas", "The schemas that several resources use", ""
)
_REFERENCE: Final = re.compile(r'"#/components/schemas/(\w+)"')


def pages() -> dict[str, Page]:
    document = describe(ENDPOINTS)
    schemas = document["components"]["schemas"]
    endpoints: dict[_Resource, dict[str, Json]] = {it: {} for it in (*_RESOURCES, _SHARED)}
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            endpoints[_resource_of(path)][f"{method.upper()} {path}"] = operation
    homes = _homes(endpoints, schemas)
    found = {}
    for resource, operations in endpoints.items():
        own = {name: schemas[name] for name in sorted(schemas) if homes[name] == resource}
        page = _page(resource, operations, own)
        found[f"api/{resource.name}.md"] = [_linked(it, resource, homes) for it in page]
    rows = ([f"[{it.title}](api/{it.name}.md)", sentence(it.about, of=it.name)] for it in endpoints)
    index = table(("Resource", "Contents"), rows)
    return {"api.md": ["# HTTP API", INTRODUCTION, "## Endpoints", index, CONVENTIONS], **found}


def _resource_of(path: str) -> _Resource:
    for resource in reversed(_RESOURCES):
        if re.match(resource.paths, path.removeprefix("/api/v1/")):
            return resource
    raise IncompleteReference(f"add {path} to a resource in docs/generate/api.py")


def _homes(endpoints: dict[_Resource, dict[str, Json]], schemas: Json) -> dict[str, _Resource]:
    """Return the page of each schema: that of the only resource that uses it, else the shared one."""
    used = {resource: _used_schemas(it, schemas) for resource, it in endpoints.items()}
    users = {name: [it for it in used if name in used[it]] for name in schemas}
    return {name: its[0] if len(its) == 1 else _SHARED for name, its in users.items()}


def _used_schemas(value: Json, schemas: Json) -> set[str]:
    found: set[str] = set()
    unread = [value]
    while unread:
        names = set(_REFERENCE.findall(msgspec.json.encode(unread.pop()).decode())) - found
        found |= names
        unread += [schemas[name] for name in names]
    return found


def _linked(block: str, resource: _Resource, homes: dict[str, _Resource]) -> str:
    """Add the page to each link to a schema that is on another page."""

    def with_page(link: re.Match[str]) -> str:
        home = homes[link[1]]
        return link[0] if home == resource else f"[{link[1]}]({home.name}.md{link[2]})"

    return re.sub(r"\[(\w+)\]\((#\w+)\)", with_page, block)


def _page(resource: _Resource, operations: dict[str, Json], schemas: Json) -> Page:
    about = sentence(resource.about, of=resource.name)
    blocks = [
        f"# API: {resource.title}",
        f"{about} See [HTTP API](../api.md) for authentication, formats and errors.",
    ]
    for request, operation in operations.items():
        blocks += _endpoint(request, operation)
    if schemas:
        blocks.append("## Schemas")
    for name, schema in schemas.items():
        blocks += _schema(name, schema)
    return blocks


def _endpoint(request: str, operation: Json) -> Page:
    role = operation.get("description", "Does not require an API token.")
    summary = sentence(operation["summary"], of=request)
    return [f"## {code(request)}", f"{summary} {role}", "\n".join(_exchange(operation))]


def _exchange(operation: Json) -> Iterable[str]:
    for parameter in operation["parameters"]:
        if parameter["in"] == "query":
            required = " (required)" if parameter["required"] else ""
            yield f"- Query parameter `{parameter['name']}`: {type_text(parameter['schema'])}{required}"
    for media, content in operation.get("requestBody", {}).get("content", {}).items():
        about = content["schema"].get("description")
        remark = f". {sentence(about, of=media)}" if about else ""
        yield f"- Request body: {_content(media, content)}{remark}"
    for status, response in operation["responses"].items():
        if status != "default":
            bodies = [_content(media, it) for media, it in response.get("content", {}).items()]
            yield f"- Response {status}: {' or '.join(bodies) or 'no body'}"


def _content(media: str, content: Json) -> str:
    if content["schema"].get("type") == "string":
        return code(media)
    text = type_text(content["schema"])
    return text if media == "application/json" else f"{text} as `{media}`"


def _schema(name: str, schema: Json) -> Page:
    blocks = [f"### {name}", sentence(schema.get("description"), of=f"the schema {name}")]
    if name in (CHANGE, DESIRED):  # they would repeat JobSpec
        return blocks
    if "properties" not in schema:
        return [*blocks, type_text(schema)]
    required = schema.get("required", [])
    rows = (
        [code(field), type_text(it), requirement(it, is_required=field in required)]
        for field, it in schema["properties"].items()
    )
    return [*blocks, table(("Field", "Type", "Required or default"), rows)]
