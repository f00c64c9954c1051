"""The job view has the fields of `JobSpec`, and clients read it from other releases too."""

import msgspec
import pytest
from msgspec import inspect

from croncord.client.typed import Reply
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import JobSpec
from croncord.operations.job_definition import JobDefinition
from croncord.operations.jobs import JobAnswer
from croncord.service.jobs.views import job_definition, spec_json

NEWER_FIELDS = {
    "schedule": ["@daily", "@hourly"],
    "start_at": "2027-01-01T00:00:00Z",
    "target": {"on_boot": True},
    "limits": {"files_bytes": 0},
    "retention": {"failures": 0},
    "notify": {"ignore_unusual": True, "after_failures": 3},
    "after": [{"job": "a"}, {"job": "b"}],
    "after_mode": "all",
    "must_end_by": "2h",
    "origin": {"line": "@daily true"},
    "parameters": [{"name": "DAY"}],
    "approver": "admin",
    "approve_in_workflow": True,
}


def field_names(kind):
    match kind:
        case inspect.StructType():
            return [(field.name, field_names(field.type)) for field in kind.fields]
        case inspect.Metadata():
            return field_names(kind.type)
        case inspect.ListType() | inspect.VarTupleType():
            return field_names(kind.item_type)
        case inspect.UnionType():
            return [name for member in kind.types for name in field_names(member)]
    return []


def test_the_definition_has_every_field_of_the_spec():
    assert field_names(inspect.type_info(JobDefinition)) == field_names(inspect.type_info(JobSpec))


@pytest.mark.parametrize("script", [True, False])
@pytest.mark.parametrize("fields", [{}, NEWER_FIELDS])
def test_the_definition_omits_exactly_the_unset_newer_fields(fields, script):
    spec, encode = read_job({"name": "job", "script": "true", **fields}), msgspec.json.encode
    assert encode(job_definition(spec, script=script)) == encode(spec_json(spec, script=script))


async def test_a_client_reads_the_jobs_of_other_releases(backend):
    job = msgspec.to_builtins(await backend.job())
    newer = job | {"overlap": "merge", "colour": "red", "target": job["target"] | {"zone": "a"}}
    assert Reply(newer, JobAnswer).value.overlap == "merge"
    older = {name: value for name, value in job.items() if name not in ("placement", "locks")}
    assert Reply(older, JobAnswer).value.locks == []
