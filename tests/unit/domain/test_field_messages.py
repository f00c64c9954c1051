"""Every field of every request says what it accepts."""

import pytest
from msgspec import inspect

from croncord.domain.fields import wrong_fields
from croncord.domain.model import JobSpec
from croncord.features.mcp.arguments import ListRuns, RunJob
from croncord.features.mcp.tools import TOOLS
from croncord.features.web import ENDPOINTS


def structs_in(info, found):
    if isinstance(info, inspect.StructType):
        if info.cls in found:
            return
        found.add(info.cls)
    inner = [getattr(info, it, None) for it in ("type", "item_type", "value_type")]
    inner += [*getattr(info, "types", ()), *(it.type for it in getattr(info, "fields", ()))]
    for each in filter(None, inner):
        structs_in(each, found)


@pytest.mark.heavy
def test_no_field_gets_a_message_without_a_cause():
    roots = [JobSpec, *(it.arguments for it in TOOLS.values())]
    roots += [it.input for it in ENDPOINTS]
    structs = set()
    for info in inspect.multi_type_info(roots):
        structs_in(info, structs)
    vague = {
        f"{kind.__name__}.{error.field}: {error.message}"
        for kind in structs
        for value in ("\0?", -1.5, [[]], ["\0?"], {"a": []}, [])
        for error in wrong_fields(kind, dict.fromkeys(kind.__struct_encode_fields__, value))
        if "API reference" in error.message or "invalid format" in error.message
    }
    assert (len(structs) > 100, sorted(vague)) == (True, [])


@pytest.mark.parametrize(
    ("kind", "arguments", "message"),
    [
        (ListRuns, {"since": "2026-12-28"}, "must be a time such as 2027-01-01T00:00:00Z"),
        (ListRuns, {"state": "failed"}, 'must be a list, such as ["failed"]'),
        (ListRuns, {"job": 7}, "must be text; put the value in quotes"),
        (
            RunJob,
            {"job": "a", "key": "k", "parameters": {"A": []}},
            "must be text, or a number, or true or false",
        ),
    ],
)
def test_mcp_arguments_get_the_right_form(kind, arguments, message):
    assert [it.message for it in wrong_fields(kind, arguments)] == [message]
