"""Inputs become requests, and responses of any release become output structs."""

import msgspec
import pytest

from croncord.client.typed import Reply, path_for, query_for
from croncord.errors import ConfigError
from croncord.operations import Operation, ReadInput, View
from croncord.operations.auth import MeAnswer


class ThingQuery(ReadInput, frozen=True, kw_only=True):
    thing: str
    tag: tuple[str, ...] = ()
    is_full: bool = False


class Part(View, frozen=True, kw_only=True):
    name: str
    size: int


class Thing(View, frozen=True, kw_only=True):
    name: str
    parts: list[Part]
    main: Part | None
    note: str | msgspec.UnsetType = msgspec.UNSET


GET_THING = Operation("GET /api/v1/things/{thing}", ThingQuery, Thing, "Get a thing")


def test_path_parameters_are_escaped():
    assert path_for(GET_THING, ThingQuery(thing="a/b ?{c}")) == "/api/v1/things/a%2Fb%20%3F%7Bc%7D"


def test_only_query_parameters_that_differ_from_their_default_are_sent():
    assert query_for(GET_THING, ThingQuery(thing="a")) == {}
    given = ThingQuery(thing="a", tag=("x", "y"), is_full=True)
    assert query_for(GET_THING, given) == {"tag": ("x", "y"), "is_full": "true"}


def test_fields_that_an_older_node_lacks_are_empty():
    assert Reply({"name": "a"}, Thing).value == Thing(name="a", parts=[], main=None)
    old = {"name": "a", "parts": [{"name": "p"}], "main": {"name": "m"}}
    thing = Reply(old, Thing).value
    assert (thing.parts, thing.main) == ([Part(name="p", size=0)], Part(name="m", size=0))


def test_fields_of_a_newer_node_are_ignored_but_stay_in_the_json():
    sent = {"name": "a", "parts": [], "main": None, "color": "red"}
    reply = Reply(sent, Thing)
    assert reply.value == Thing(name="a", parts=[], main=None)
    assert reply.json["color"] == "red"


def test_new_choices_and_wider_limits_of_a_newer_node_are_read():
    grant = {"role": "auditor", "tags": ["t" * 1000], "until": "2030"}
    me = Reply(
        {"name": "a", "role": "viewer", "scopes": ["novel"], "grants": [grant]}, MeAnswer
    ).value
    assert (me.scopes, me.grants[0].role, me.grants[0].tags) == (
        ["novel"],
        "auditor",
        ("t" * 1000,),
    )


def test_a_field_of_another_type_is_reported_by_name():
    with pytest.raises(ConfigError, match=r"cannot read.*\$\.name"):
        _ = Reply({"name": 5}, Thing).value
