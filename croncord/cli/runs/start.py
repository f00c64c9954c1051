"""Submission of a run request, with upload of its input files."""

from pathlib import Path

import msgspec

from croncord.client.http import Transport
from croncord.client.typed import I, Reply, T
from croncord.domain.jobs.parameters import JSON_FIELD
from croncord.operations import Json, Operation
from croncord.operations.jobs import GET_JOB, JobQuery


async def start(
    client: Transport, operation: Operation[I, T], given: I, body: Json, *, job: str
) -> Reply[T]:
    """Request a run and return it. For a file parameter, the value `@PATH` uploads that file."""
    values: dict[str, str] = body.get("parameters", {})
    files: dict[str, str | Path] = {}
    if any(value.startswith("@") for value in values.values()):
        declared = (await client.call(GET_JOB, JobQuery(job=job))).value.parameters or ()
        named = {it.name for it in declared if it.kind == "file"}
        files = {it: Path(values[it][1:]) for it in named & values.keys() if values[it][:1] == "@"}
    if not files:
        return await client.call(operation, given, body=body, is_idempotent=True)
    rest = {name: value for name, value in values.items() if name not in files}
    fields = msgspec.json.encode({**body, "parameters": rest}).decode()
    return await client.call(
        operation, given, form={JSON_FIELD: fields, **files}, is_idempotent=True
    )
