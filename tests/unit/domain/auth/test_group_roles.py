"""What groups of a company give together."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.auth.sso_group_roles import GroupRole, parse_group_role, reach_of
from croncord.errors import ConfigError

RULES = [
    parse_group_role(text)
    for text in (
        "ops=admin",
        "dev=operator",
        "staff=viewer",
        "web=operator:shop, blog",
        "news=operator:blog,press",
        "audit=viewer:shop",
        "db=operator:shop,db; as postgres, deploy; on team=db",
    )
]


def grant(role, *tags):
    return Grant(role=role, tags=tags)


DB = Grant(role="operator", tags=("shop", "db"), run_as=("postgres", "deploy"), run_on=("team=db",))


@pytest.mark.parametrize(
    ("groups", "default", "role", "grants"),
    [
        ("ops web staff", None, "admin", ()),
        ("dev web", None, "operator", ()),
        ("staff", None, "viewer", ()),
        ("staff audit", None, "viewer", ()),
        ("web", None, "viewer", (grant("operator", "shop", "blog"),)),
        ("news web", None, "viewer", (grant("operator", "shop", "blog", "press"),)),
        (
            "news audit",
            None,
            "viewer",
            (grant("viewer", "shop"), grant("operator", "blog", "press")),
        ),
        ("web staff", None, "viewer", (grant("operator", "shop", "blog"), grant("viewer"))),
        ("web", "viewer", "viewer", (grant("operator", "shop", "blog"), grant("viewer"))),
        ("web", "operator", "operator", ()),
        ("", "viewer", "viewer", ()),
        ("db", None, "viewer", (DB,)),
        ("db web", None, "viewer", (grant("operator", "shop", "blog"), DB)),
        ("db staff", None, "viewer", (DB, grant("viewer"))),
    ],
)
def test_groups_and_the_default_add_up(groups, default, role, grants):
    assert reach_of(groups.split(), RULES, default) == (role, grants)


@pytest.mark.parametrize("groups", [[], ["sales"], ["OPS"], ["op"]])
def test_a_user_without_a_mapped_group_has_no_permissions(groups):
    assert reach_of(groups, RULES, None) is None


@pytest.mark.parametrize(
    ("text", "rule"),
    [
        ("/a team=viewer", GroupRole("/a team", "viewer")),
        (
            "cn=ops,dc=example=operator:rack=a",
            GroupRole("cn=ops,dc=example", "operator", ("rack=a",)),
        ),
    ],
)
def test_a_group_may_be_called_anything(text, rule):
    assert parse_group_role(text) == rule


@pytest.mark.parametrize(
    "text",
    [
        *("ops", "=admin", "ops=god", "ops=admin:a", "ops=viewer:", "ops=viewer: ,", "ops:viewer"),
        *("ops=viewer:a; as b", "ops=operator:a; on b", "ops=operator:a; on =b"),
    ],
)
def test_what_is_no_rule_is_refused_with_an_example(text):
    with pytest.raises(ConfigError, match="is not GROUP=ROLE") as caught:
        parse_group_role(text)
    assert "ops=admin" in caught.value.hint
