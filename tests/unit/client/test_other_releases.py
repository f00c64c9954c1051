"""Every output type tolerates the responses of older and newer releases, and edits keep unknown fields."""

import msgspec
import msgspec.inspect as schema
import pytest
from msgspec.structs import replace

from croncord.client.job_edits import edited_definition
from croncord.client.typed import Reply
from croncord.errors import Invalid
from croncord.features.web import ENDPOINTS
from croncord.operations import NO_CONTENT
from croncord.operations.cluster import ClusterView
from croncord.operations.jobs import JobAnswer
from croncord.operations.runs import FlowView, RunWithOutcome

OUTPUTS = sorted({it.output for it in ENDPOINTS} - {bytes, NO_CONTENT}, key=str)
SCALARS = {
    schema.IntType: 2**40,
    schema.FloatType: 1.5,
    schema.BoolType: True,
    schema.DateTimeType: "2030-01-01T00:00:00Z",
}


def sample(kind, extra):
    """Return JSON for a type, with an unknown value for each string and `extra` in each struct."""
    match kind:
        case schema.Metadata():
            return sample(kind.type, extra)
        case schema.UnionType():
            return sample(kind.types[0], extra)
        case schema.StructType() | schema.TypedDictType():
            return {it.encode_name: sample(it.type, extra) for it in kind.fields} | extra
        case schema.CollectionType():
            return [sample(kind.item_type, extra)]
        case schema.DictType():
            return {"key": sample(kind.value_type, extra)}
    return SCALARS.get(type(kind), "Novel value!")


@pytest.mark.parametrize("output", OUTPUTS, ids=lambda it: it.__name__)
def test_unknown_and_missing_fields_and_unknown_choices_are_tolerated(output):
    kind = schema.type_info(output)
    value = Reply(sample(kind, {"novel": [1]}), output).value
    assert msgspec.json.decode(msgspec.json.encode(value)) == sample(kind, {})
    assert type(Reply({}, output).value) is type(value)


def test_a_missing_state_is_not_invented():
    run = Reply({}, RunWithOutcome).value
    assert (run.state, run.outcome.state, run.exit_code) == ("", "", None)
    assert Reply({}, FlowView).value.outcome == ""
    assert Reply({}, ClusterView).value.health.verdict == ""


NEWER_JOB = Reply(sample(schema.type_info(JobAnswer), {"novel": 1}), JobAnswer)


def edited(**changes):
    return edited_definition(
        NEWER_JOB, replace(NEWER_JOB.value, **changes), NEWER_JOB.value.version
    )


def test_an_edit_keeps_unknown_fields_at_every_depth():
    job, sent = NEWER_JOB.value, NEWER_JOB.json
    assert edited() == sent
    after = [replace(job.after[0], job="b", on="success"), *job.after]
    assert edited(retries=replace(job.retries, count=2), after=after, environment={}) == sent | {
        "retries": sent["retries"] | {"count": 2},
        "after": [{"job": "b", "on": "success"}, *sent["after"]],
        "environment": {},
    }


def test_an_edit_can_reset_fields():
    assert NEWER_JOB.json.keys() - edited(rollout=None, parameters=[]) == {"rollout", "parameters"}
    assert edited(after=[])["after"] == []


def test_an_edit_that_would_drop_an_unknown_field_is_refused():
    with pytest.raises(Invalid, match=r"after: .* does not know: novel"):
        edited(after=[replace(NEWER_JOB.value.after[0], on="always")])
