"""The text format of grants."""

import msgspec
import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Invalid
from croncord.operations.auth import MeAnswer, permissions_text
from croncord.web.pages.settings.grant_syntax import grants_from

LINES = [
    ("viewer: *", Grant(), "viewer of all jobs"),
    (
        "operator: team-a, a b",
        Grant(role="operator", tags=("team-a", "a b")),
        "operator of team-a, a b",
    ),
    (
        "operator: team-a; as deploy, www; on team=a, disk=x=y",
        Grant(
            role="operator",
            tags=("team-a",),
            run_as=("deploy", "www"),
            run_on=("team=a", "disk=x=y"),
        ),
        "operator of team-a, as deploy, www, on team=a, disk=x=y",
    ),
    (
        "operator: *; on team=a",
        Grant(role="operator", run_on=("team=a",)),
        "operator of all jobs, on team=a",
    ),
]


@pytest.mark.parametrize(("line", "grant", "words"), LINES)
def test_a_line_is_a_grant(line, grant, words):
    (read,) = grants_from(f"\n{line}\n")
    assert msgspec.convert(read, Grant) == grant
    assert permissions_text(MeAnswer(name="", role="viewer", grants=[grant], scopes=[])) == words


@pytest.mark.parametrize("line", ["king: *", "operator", "operator:", "operator: ; as deploy"])
def test_what_is_no_grant_is_refused_with_its_line(line):
    with pytest.raises(Invalid, match="line 2"):
        grants_from(f"viewer: *\n{line}")
