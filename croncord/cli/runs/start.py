"""Submission of a run request, with upload of its input files."""

from pathlib import Path
from typing import Any

import msgspec

from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.domain.jobs.parameters import JSON_FIELD


async def start(client: Client, path: str, body: dict[str, Any], *, job: str) -> Any:
    """Request a run and return it. For a file parameter, the value `@PATH` uploads that file."""
    values: dict[str, str] = body.get("parameters", {})
    files: dict[str, str | Path] = {}
    if any(value.startswith("@") for value in values.values()):
        declared = (await client.get(path_of("jobs", job))).get("parameters", ())
        named = {it["name"] for it in declared if it["kind"] == "file"}
        files = {it: Path(values[it][1:]) for it in named & values.keys() if values[it][:1] == "@"}
    if not files:
        return await client.post(path, body, repeatable=True)
    rest = {name: value for name, value in values.items() if name not in files}
    fields = msgspec.json.encode({**body, "parameters": rest}).decode()
    return await client.post(path, form={JSON_FIELD: fields, **files}, repeatable=True)
